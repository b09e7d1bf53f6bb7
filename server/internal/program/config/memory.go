package config

import (
	"fmt"
	"math"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

const (
	memoryKey = "limits.memory"
	// baseMemory is about what the server and its included plugins need besides the budgets.
	baseMemory = 64 << 20
	// fullMemory is the smallest limit under which the budgets have their usual defaults.
	fullMemory = 2 << 30
)

// cgroupMemory returns the limit of the process's cgroup in bytes, or 0 if none is visible. It is read once, because a
// reload could not apply the defaults of another limit.
var cgroupMemory = sync.OnceValue(func() int64 {
	limit, err := memlimit.FromCgroup()
	if err != nil || limit > math.MaxInt64 {
		return 0
	}
	return int64(limit)
})

func memoryLimit() kind {
	limit := size(func(c *Config) *int64 { return &c.Limits.Memory }, baseMemory, 1<<40)
	return parsed("auto, off, or "+limit.bounds, func(c *Config, s string) error {
		switch s {
		case auto:
			c.Limits.Memory = cgroupMemory()
		case "off", "false":
			c.Limits.Memory = 0
		default:
			return limit.set(c, s)
		}
		return nil
	})
}

// scaleBudgets lowers the defaults of the budgets under a small memory limit.
func (l *loader) scaleBudgets() {
	var c Config
	_ = memoryLimit().set(&c, l.values.Get(memoryKey)) // apply reports a fault
	limit := c.Limits.Memory
	if limit == 0 || limit >= fullMemory {
		return
	}
	for name, divisor := range map[string]int64{"limits.pending_total": 8, "storage.memory": 8, "cleaner.memory": 16} {
		if l.origin[name] == "" {
			mebibytes := max((limit/divisor)>>20, 1)
			l.values.SetDefault(name, address.FormatBytes(mebibytes<<20))
			l.origin[name] = "default for a memory limit of " + address.FormatBytes(limit)
		}
	}
}

// warnOfMemory warns if full budgets, with the garbage of the clients' one, exceed the memory limit.
func (l *loader) warnOfMemory(c *Config) {
	need := baseMemory + 2*int64(c.Limits.Budget()) + c.Storage.Memory + c.Storage.CleanerMemory
	if limit := c.Limits.Memory; limit > 0 && need > limit {
		l.warnings = append(l.warnings, fmt.Sprintf("the server may need %s, and be killed at its memory limit of %s; "+
			"raise the limit, or lower limits.pending_total, limits.pending, storage.memory or cleaner.memory",
			address.FormatBytes(need), address.FormatBytes(limit)))
	}
}
