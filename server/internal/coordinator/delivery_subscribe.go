package coordinator

import (
	"cmp"
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// Receiver is a queue subscription. Its methods are called with the group locked: they must not block or call the
// coordinator.
type Receiver interface {
	// Send queues a record for the client.
	Send(d *Delivery) SendResult
	// Silent reports whether the client may be dead, and finds out by PING.
	Silent(now time.Time) bool
	// Unconfirmed returns how many records were sent since the client's last sign of life.
	Unconfirmed() int64
	// End reports that the subscription gets no more records.
	End(reason *errcode.Error)
	// Moved reports that the coordinator's term has ended. It is the last call; the subscription has to join again.
	Moved()
}

// Waiter is a Receiver that is notified when there is nothing to deliver.
type Waiter interface {
	Receiver
	// Begin reports that the group looks for records again, and that Send will not be called before.
	Begin()
	// Idle reports that the member has got all records that there are.
	Idle()
	// Wants reports whether a client waits for a record, beyond those of the probes since Begin. After false,
	// Consumer.Progress is called when another client does.
	Wants() bool
}

// Delivery is a record on its way to a member. It is valid during the call.
type Delivery struct {
	Log        *commitlog.Partition
	Offset     record.Offset
	Record     *record.Record
	Reply      []byte // subject for the acknowledgement; empty: none is needed
	Explicit   bool   // the client acknowledges the record
	Number     uint64 // rank of this delivery in the group, as in Reply
	Generation int64  // as in Reply
	// IsProbe asks a Waiter not to send the record, but to return whether it would, after the earlier probes since Begin.
	IsProbe bool

	sender *sender
	part   *sharedPartition
	from   *groupreader.Reader
}

// Backlog is the work of a group before a delivery.
type Backlog struct {
	Pending        int64 // records of the partition that were not delivered, including this one
	Unacknowledged int64 // delivered records of all partitions
}

// Backlog may be called only during Receiver.Send.
func (d *Delivery) Backlog() Backlog {
	b := Backlog{Pending: d.sender.pendingLocked(d.part, d.from) + 1}
	if !d.Explicit {
		return b
	}
	for _, p := range d.sender.parts.list {
		b.Unacknowledged += int64(p.records.Open() - p.records.Unsent())
	}
	return b
}

// SendResult is the result of Receiver.Send.
type SendResult uint8

// The results of sending.
const (
	Sent         SendResult = iota
	SentLast                // the subscription has ended with this record
	SentComplete            // Consumer.Progress will not report the record
	Full                    // the record was not queued. Consumer.Progress is called when there is room
	Ended                   // the record was not queued, because the subscription has ended
)

// QueueRequest describes a queue subscription.
type QueueRequest struct {
	Pattern   string
	Queue     string
	MustExist bool // do not create the group
	// Existing has the ids of the topics that existed when the client subscribed. Others that match are read from their
	// first record.
	Existing []string
	Client   answer.Client
}

// Subscribe makes a queue subscription a member of its group, which is created if necessary. It gets records after
// Start.
func (c *Coordinator) Subscribe(ctx context.Context, r QueueRequest, to Receiver) (*Consumer, *errcode.Error) {
	name := group.QueueName(r.Pattern, r.Queue)
	if err := group.CheckName(name); err != nil {
		return nil, err
	}
	g, err := c.groups.find(ctx, name)
	if err != nil && err.Code == errcode.UnknownGroup && !r.MustExist {
		g, _, err = c.groups.ensure(ctx, catalog.Group{Name: name, Settings: group.QueueSettings().Text()})
	}
	if err != nil {
		return nil, err
	}
	c.env.logs.refreshMatching(r.Pattern)
	m, err := g.addSubscription(&r, to)
	if err == nil && m.confirming {
		err = m.confirmStart(ctx)
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

// addSubscription adds a member, and begins to store where the group starts.
func (g *Group) addSubscription(r *QueueRequest, to Receiver) (*Consumer, *errcode.Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.admitLocked("subscribe again"); err != nil {
		return nil, err
	}
	g.markUnindexedLocked() // before the topics are read
	created := g.topics.noteCreatedSinceLocked(r)
	if !g.hasSenderLocked() {
		g.topics.stale = true
	}
	m := g.ensureSenderLocked().addLocked(to)
	first := len(g.native.members) == 0
	m.session = session{client: r.Client, timeout: request.SessionDefault, joined: time.Now()}
	g.native.addLocked(m.memberID, m, &m.session, []string{r.Pattern})
	if first || g.topics.stale || created { // "from now" means this moment
		g.updateTopicsLocked(time.Now())
	}
	m.confirming = !g.positions.isStartStoredLocked() && g.env.stateLog.IsReplicated() && !g.meta.Volatile
	return m, nil
}

func (s *sender) addLocked(to Receiver) *Consumer {
	s.lastID++
	m := &Consumer{sender: s, id: s.lastID, memberID: "s-" + datadir.RandomID()[:12], receiver: to}
	m.waiter, _ = to.(Waiter)
	s.consumers[m.id] = m
	return m
}

// confirmStart waits until the replicas have the group's start positions. Without them, the next coordinator would
// begin at a later "now" and skip records. After an error, the member is removed.
func (m *Consumer) confirmStart(ctx context.Context) *errcode.Error {
	g := m.sender.group
	err := g.env.stateLog.Confirm(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	m.confirming = false
	if err == nil && m.left {
		err = cmp.Or(g.env.stateLog.Ended(), g.errDeleted("subscribe again"))
	}
	if err == nil && m.sender.positions.unstored {
		err = errcode.New(errcode.StorageUnavailable, "the start of group "+g.meta.Name+" is not stored yet", "see the server's log, then subscribe again")
	}
	if err != nil {
		m.asked = true
		m.sender.leaveLocked(m)
	}
	return err
}
