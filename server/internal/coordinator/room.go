package coordinator

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// The groups of a coordinator partition may together have the size of the memory budget. They are not among its shares,
// because closing a connection does not free them. Only growth is refused: new groups of clients, larger settings, more
// partitions or classic members, and longer metadata of offsets. So stored groups always load, and backups and standbys
// always copy them.

// Estimates of the memory in bytes.
const (
	groupBytes     = 8 << 10 // without the settings
	partitionBytes = 3 << 9  // for each partition of a group that delivers records
	ownerBytes     = 96      // for each partition that the leader of a classic Kafka group has assigned
	positionBytes  = 1 << 9  // for each partition of another group, and each position that a transaction has staged
)

// classicIncludedBytes is the part of groupBytes that is for the members of a classic Kafka group.
const classicIncludedBytes = 4 << 10

// ErrNoRoom is the cause of a refusal because there is no memory for a group or for its growth.
var ErrNoRoom = errors.New("there is no room for more groups")

// groupRoom is a group's part of environment.groupBytes. The group's lock guards it.
type groupRoom struct {
	fixed    int64 // fixedBytes; 0 while the registry does not have the group, so that it is not counted
	reserved int64 // reservedBytes, until the group has taken up these partitions
	// classic is the most memory that members with Kafka's classic protocol have needed in this term. It does not fall, so that
	// members can restart while there is no room.
	classic  int64
	staged   int   // the weight of the open transactions
	delivers bool  // the group has a sender
	counted  int64 // bytes that environment.groupBytes includes

	awaited int64          // bytes for the smallest topic whose new partitions did not fit; 0: all did
	refusal *errcode.Error // why they did not fit, until the members have got this error
}

// fixedBytes estimates the memory of a group without partitions. It holds its settings both as text and parsed.
func fixedBytes(meta *catalog.Group) int64 {
	bytes := int64(groupBytes + 2*(len(meta.Name)+len(meta.Consumer)))
	for _, value := range meta.Settings {
		bytes += 2 * int64(len(value))
	}
	return bytes
}

// reservedBytes estimates the memory for the partitions that the name of a queue or consumer selects now.
func (env *environment) reservedBytes(name string) (bytes int64) {
	switch pattern, _, isScoped := strings.Cut(name, ":"); {
	case !isScoped:
	case address.HasWildcard(pattern):
		for _, t := range env.topics.Matching(pattern) {
			bytes += partitionBytes * int64(t.Meta.Partitions)
		}
	default:
		if t := env.topics.lookup(pattern); t != nil {
			bytes += partitionBytes * int64(t.Meta.Partitions)
		}
	}
	return bytes
}

// limitWithReserve returns the limit for existing groups, which may exceed the budget by an eighth so that running work
// continues.
func (env *environment) limitWithReserve() int64 {
	limit := env.budget.Max()
	return max(limit, limit+limit/8) // the sum overflows without a budget
}

func (env *environment) errNoRoom(what string) *errcode.Error {
	return errcode.Wrap(errcode.LimitExceeded, ErrNoRoom,
		fmt.Sprintf("%s, because groups and consumers have used their %s of the server's memory", what, address.FormatBytes(env.budget.Max())),
		"delete some, or raise limits.pending_total")
}

// checkRoom refuses more bytes for a new group or its settings. The locks of bridges and mirrors count as existing groups.
func (r *registry) checkRoom(name string, bytes int64) *errcode.Error {
	limit := r.env.budget.Max()
	if r.get(name) != nil || group.IsLock(name) {
		limit = r.env.limitWithReserve()
	}
	if bytes <= 0 || r.env.groupBytes.Load()+bytes <= limit {
		return nil
	}
	return r.env.errNoRoom("group " + errcode.Clip(name) + " does not fit")
}

// stateBytes estimates the memory for the partitions of a group. A partition usually has both a position and an owner.
func (room *groupRoom) stateBytes(size group.Size) int64 {
	each := positionBytes
	if room.delivers {
		each = partitionBytes
	}
	return int64(each*max(size.Positions, size.Partitions) + size.NoteBytes)
}

// bytes estimates the memory of a group whose state has a size.
func (room *groupRoom) bytes(size group.Size) int64 {
	if room.fixed == 0 {
		return 0
	}
	return room.fixed + max(room.reserved, room.stateBytes(size)) + int64(room.staged)*positionBytes + max(room.classic-classicIncludedBytes, 0)
}

// recountLocked updates the group's part of the sum. It takes constant time.
func (g *groupCore) recountLocked() {
	size := g.state.Size()
	if g.room.stateBytes(size) >= g.room.reserved {
		g.room.reserved = 0
	}
	if bytes := g.room.bytes(size); bytes != g.room.counted {
		g.env.groupBytes.Add(bytes - g.room.counted)
		g.room.counted = bytes
	}
}

// uncount takes a group out of the sum when the registry removes it.
func (g *groupCore) uncount() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.room.fixed = 0
	g.recountLocked()
}

// growLocked counts the memory for a state of a new size until the next recountLocked. If that does not fit, it counts
// nothing and returns the bytes of the growth.
func (g *groupCore) growLocked(to group.Size) (refused int64) {
	growth := g.room.bytes(to) - g.room.counted
	if growth <= 0 {
		return 0
	}
	if g.env.groupBytes.Add(growth) > g.env.limitWithReserve() {
		g.env.groupBytes.Add(-growth)
		return growth
	}
	g.room.counted += growth
	return 0
}

// admitPositionsLocked divides the positions that a client sets into those that fit and the others.
func (g *groupCore) admitPositionsLocked(all []group.StoredPosition) (admitted, refused []group.StoredPosition) {
	g.recountLocked()
	size := g.state.Size()
	for _, p := range all {
		grown := size
		if p.Next >= 0 {
			grown.NoteBytes += max(p.ExtraBytes()-g.state.Stored(p.Partition).ExtraBytes(), 0)
			if _, exists := g.state.Next(p.Partition); !exists {
				grown.Positions++
			}
		}
		if g.growLocked(grown) > 0 {
			refused = append(refused, p)
			continue
		}
		size = grown
		admitted = append(admitted, p)
	}
	return admitted, refused
}

// checkPositionsFitLocked returns an error unless all positions fit.
func (g *groupCore) checkPositionsFitLocked(all []group.StoredPosition) *errcode.Error {
	defer g.recountLocked()
	if _, refused := g.admitPositionsLocked(all); len(refused) > 0 {
		return g.errPositionsRefused()
	}
	return nil
}

func (g *groupCore) errPositionsRefused() *errcode.Error {
	return g.env.errNoRoom("the new offsets of group " + g.meta.Name + " do not fit")
}
