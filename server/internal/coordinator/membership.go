package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// memberKind has the members of a group that can share its partitions. Only one kind has members at a time, and all kinds share
// the positions.
//
// Requests of a protocol go to its own type. Everything else uses this interface. So a further protocol needs an
// implementation, its requests, and a line in Group.restore if it stores its members.
type memberKind interface {
	statusLocked() memberStatus
	// subscribesLocked reports whether a member reads a topic.
	subscribesLocked(topic string) bool
	// ownerLocked returns the member that owns a partition, or "".
	ownerLocked(at group.Partition) string
	// describeLocked adds the members to the answer to GROUP INFO.
	describeLocked(info *answer.GroupInfo)
	// describeKafkaLocked sets what Kafka's tools show. A kind without any state changes nothing.
	describeKafkaLocked(d *KafkaGroup, withMembers bool)
	// tickLocked handles timeouts.
	tickLocked(now time.Time)
	// endLocked ends the memberships that cannot outlast an event.
	endLocked(e ending)
	// snapshotLocked adds the members to the first entry of a snapshot.
	snapshotLocked(e *entry.Entry)
}

// memberStatus sums up the members of one kind.
type memberStatus struct {
	protocol   string // for messages
	active     int    // members that are not away
	total      int    // includes those that are away and keep their partitions
	generation int64
	used       bool // a client has changed something in this term, which keeps a transient group alive
	detached   bool // some members are not tied to a connection, as in Kafka's protocols
	// assigned yields the partitions of the clients that choose their own start, and so may have no position. It may
	// be nil.
	assigned iter.Seq[group.Partition]
}

// ending is an event that may end memberships.
type ending struct {
	cause endCause
	// With rightsChanged. With groupFollows, all users are refused.
	isQueue bool                   // see Coordinator.IsQueue
	refused func(user string) bool // for members that have no connection to ask
}

type endCause uint8

const (
	groupDeleted endCause = iota
	termEnded
	positionsMoved // by a seek
	rightsChanged
	groupFollows // a group of the primary cluster
)

// memberKinds has the kinds of members that have used a group. It is never empty.
type memberKinds []memberKind

// currentLocked returns the kind that has members, or else the first.
func (all memberKinds) currentLocked() memberKind {
	return cmp.Or(all.otherLocked(all[0]), all[0])
}

// otherLocked returns a kind with members that is not own, or nil. Such a kind keeps members of own out.
func (all memberKinds) otherLocked(own memberKind) memberKind {
	for _, kind := range all {
		if kind != own && kind.statusLocked().total > 0 {
			return kind
		}
	}
	return nil
}

// statusLocked returns the status of the current kind.
func (all memberKinds) statusLocked() memberStatus { return all.currentLocked().statusLocked() }

func (all memberKinds) wasUsedLocked() bool {
	return slices.ContainsFunc(all, func(kind memberKind) bool { return kind.statusLocked().used })
}

func (all memberKinds) endLocked(e ending) {
	for _, kind := range all {
		kind.endLocked(e)
	}
}

// membersMax limits the members of one group.
const membersMax = 10_000

// admitLocked returns an error if the group takes no further member of nativeMembers. retry is the advice after a
// deletion.
func (g *Group) admitLocked(retry string) *errcode.Error {
	if err := g.env.stateLog.Ended(); err != nil {
		return err
	}
	if g.deleted {
		return g.errDeleted(retry)
	}
	if err := g.checkFrozenLocked(); err != nil {
		return err
	}
	if other := g.kinds.otherLocked(&g.native); other != nil {
		status := other.statusLocked()
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has %d members that use %s", g.meta.Name, status.total, status.protocol),
			"stop them first, or use another group; they share a group with no other protocol")
	}
	if n := len(g.native.members) + len(g.native.kafka.sessions); n >= membersMax {
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("group %s has %d members", g.meta.Name, n), "use another group")
	}
	return nil
}

// Expel ends the memberships of clients that have lost the permission since their Join. Kafka's members outlive their
// connections, so refused decides about them by their user.
func (c *Coordinator) Expel(refused func(user, group string, isQueue bool) bool) {
	for g := range c.groups.joined.all {
		g.mu.Lock()
		if c.Runs() {
			isQueue := g.isQueueLocked()
			isRefused := func(user string) bool { return refused(user, g.meta.Name, isQueue) }
			g.kinds.endLocked(ending{cause: rightsChanged, isQueue: isQueue, refused: isRefused})
		}
		if g.kinds.statusLocked().total == 0 {
			c.groups.joined.remove(g)
		}
		g.mu.Unlock()
	}
}

// IsQueue reports whether a group serves a queue or consumer of the topic in its name.
func (c *Coordinator) IsQueue(ctx context.Context, name string) (bool, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return false, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.isQueueLocked(), nil
}

func (g *Group) isQueueLocked() bool {
	pattern, _, scoped := strings.Cut(g.meta.Name, ":")
	isOfPattern := func(p group.StoredPosition) bool { return address.Match(pattern, p.Topic) }
	return scoped && (g.hasSenderLocked() || g.set.Records.Explicit || slices.ContainsFunc(g.state.Positions(), isOfPattern))
}
