package coordinator

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// The groups of a coordinator partition may together have the size of the memory budget. They are not among its shares,
// because closing a connection does not free them. Only new groups of clients and larger settings are refused, so stored
// groups always load, and backups and standbys always copy them.

// Estimates of the memory in bytes.
const (
	groupBytes     = 8 << 10 // without the settings
	partitionBytes = 3 << 9  // for each partition whose records a queue or consumer shares
)

// ErrNoRoom is the cause of the refusal of a group for which there is no memory.
var ErrNoRoom = errors.New("there is no room for more groups")

// bytesOf estimates the memory of a group with the topics that exist now. It holds its settings both as text and parsed.
func (r *registry) bytesOf(meta *catalog.Group) int64 {
	bytes := int64(groupBytes + 2*(len(meta.Name)+len(meta.Consumer)))
	for _, value := range meta.Settings {
		bytes += 2 * int64(len(value))
	}
	switch pattern, _, isScoped := strings.Cut(meta.Name, ":"); {
	case !isScoped:
	case address.HasWildcard(pattern):
		for _, t := range r.env.topics.Matching(pattern) {
			bytes += partitionBytes * int64(t.Meta.Partitions)
		}
	default:
		if t := r.env.topics.lookup(pattern); t != nil {
			bytes += partitionBytes * int64(t.Meta.Partitions)
		}
	}
	return bytes
}

// checkRoom refuses more bytes for a group. Groups that exist, and the locks of bridges and mirrors, may exceed the limit
// by an eighth, so that running work continues.
func (r *registry) checkRoom(name string, bytes int64) *errcode.Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	limit := r.env.budget.Max()
	needed := r.index.bytes + bytes
	if r.byName[name] != nil || group.IsLock(name) {
		needed -= limit / 8
	}
	if bytes <= 0 || needed <= limit {
		return nil
	}
	return errcode.Wrap(errcode.LimitExceeded, ErrNoRoom,
		fmt.Sprintf("%d groups and consumers have used their %s of the server's memory", len(r.byName), address.FormatBytes(limit)),
		"delete some, or raise limits.pending_total")
}
