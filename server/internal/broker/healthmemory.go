package broker

import (
	"fmt"

	"github.com/dustin/go-humanize"
)

const problemMemory = "memory_limit"

// memoryWarningPercent is above the part of the limit that garbage can fill. Plugins and the kernel need the rest.
const memoryWarningPercent = 80

// Memory describes the server's process, in bytes.
type Memory struct {
	Used  int64
	Limit int64 // limits.memory; 0: there is none
}

// examineMemory warns if the process and the topics in memory come near the limit.
func (hc *HealthCheck) examineMemory(f *findings, m Memory) {
	if m.Limit == 0 {
		return
	}
	for _, t := range hc.topics.All() {
		for p := range t.open() {
			if !p.IsRemote() && p.Durability() == "memory" {
				m.Used += p.Log().Stats().Bytes
			}
		}
	}
	if m.Used < m.Limit*memoryWarningPercent/100 {
		return
	}
	what := fmt.Sprintf("the server uses %s of memory without its plugins, and limits.memory is %s",
		humanize.IBytes(uint64(m.Used)), humanize.IBytes(uint64(m.Limit)))
	f.add(problemMemory, false, []string{what}, "give it more memory, or fewer connections, schedules and keys; docs/guides/production.md has their costs")
}
