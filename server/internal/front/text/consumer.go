package text

import (
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/claim"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// consumer is one CONSUME. It does for the client what a member that has sent JOIN does itself: it subscribes to its
// partitions, accepts revocations, and joins again after a failover. It runs at the client's broker, so only events and
// commits go to the coordinator.
//
// The lock order is asking, the lock of the group, mu, and the lock of the outbox.
type consumer struct {
	member  // answers the coordinator's checks for silence, and writes the events
	request request.Join
	text    []byte // the command, for a coordinator at another broker
	out     outbox.Stream
	framer  command.Framer // its buffers are used with the outbox locked
	ended   chan struct{}  // closed with mu held, when the consumer stops for good

	// asking keeps an ACCEPT from overtaking a commit that includes the revoked partitions.
	asking iolock.Mutex

	mu         sync.Mutex
	membership *membership // nil while it joins, and after the end
	early      []func()    // events of a membership that has not started, which run with mu held
	generation group.Generation
	claims     claim.Set
	readers    map[string]*topicReader // the readers, indexed by topic
}

// membership is a consumer's membership in the term of one coordinator.
type membership struct {
	coordinated
	id         string
	generation group.Generation // at the time of the join
}

// coordinated is a service.Membership or a relay.Membership.
type coordinated interface {
	Accept(group.Generation) *errcode.Error
	Commit(generation group.Generation, positions []group.Position, done func(*errcode.Error))
	Leave() *errcode.Error
	Disconnect()
}

func newConsumer(c *conn, r request.Join, text []byte) *consumer {
	return &consumer{
		member: member{conn: c}, request: r, text: text, out: c.box.NewStream(nil), framer: command.Framer{Opt: c.opt, SID: []byte(r.Group)},
		ended: make(chan struct{}), readers: make(map[string]*topicReader),
	}
}

// join begins a membership, whose events wait for start. With patient, join waits through a failover.
func (k *consumer) join(patient bool) (*membership, *errcode.Error) {
	c := k.conn
	k.mu.Lock()
	k.early = nil // discards the events of a failed attempt
	k.mu.Unlock()
	name := k.request.Group
	to, err := c.client.FindGroupBroker(c.ctx, service.GroupRoute{Group: name, Creates: true, NoWait: !patient})
	if err != nil {
		return nil, err
	}
	if to != nil {
		m, generation, err := c.groups.elsewhere.At(to.Partition).Consume(c.ctx, relay.Target(to.Remote), name, k.text, k)
		if err != nil {
			return nil, err
		}
		return &membership{m, m.ID, generation}, nil
	}
	m, generation, err := c.client.Join(c.ctx, k.request, c.program(), k)
	if err != nil {
		return nil, err
	}
	m.Start()
	return &membership{m, m.ID, generation}, nil
}

// start follows the events of a new membership, or ends it if the consumer has stopped during the join.
func (k *consumer) start(m *membership) {
	if k.begin(m) {
		return
	}
	if isClosed(k.conn.stop) {
		m.Disconnect()
		return
	}
	_ = m.Leave() // it has ended in any case
}

// begin is start for a consumer that runs. Otherwise it returns false.
func (k *consumer) begin(m *membership) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if isClosed(k.ended) {
		return false
	}
	k.membership = m
	early := k.early
	k.early = nil
	for _, event := range early {
		if k.membership == m {
			event()
		}
	}
	return true
}

// follow runs an event with mu held, as soon as its membership has started.
func (k *consumer) follow(event func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case isClosed(k.ended):
	case k.membership == nil:
		k.early = append(k.early, event)
	default:
		event()
	}
}

// Assign implements service.Member.
func (k *consumer) Assign(name string, generation group.Generation, positions []group.StoredPosition) {
	k.follow(func() {
		k.generation = generation
		topics := make(map[string]bool)
		for _, at := range positions {
			if r := k.readers[at.Topic]; r != nil && r.topicID != at.TopicID {
				k.dropTopicsLocked(at.Topic)
			}
			k.claims.Assign(generation, at)
			topics[at.Topic] = true
		}
		k.member.Assign(name, generation, positions)
		k.subscribeLocked(topics)
	})
}

// Revoke implements service.Member.
func (k *consumer) Revoke(_ string, generation group.Generation, partitions []group.Partition) {
	k.follow(func() {
		k.generation = generation
		k.releaseLocked(partitions)
		m := k.membership
		k.conn.task(func() {
			k.asking.Lock()
			defer k.asking.Unlock()
			_ = m.Accept(generation) // an event reports the end of the membership
		})
	})
}

// Report implements service.Member and relay.Member.
func (k *consumer) Report(_ string, fault *errcode.Error) {
	k.follow(func() {
		if fault.Code != errcode.StaleGeneration {
			k.send(fault)
			return
		}
		k.stopLocked()
		k.conn.groups.consumers.remove(k)
		k.send(withHint(fault, "send CONSUME again"))
	})
}

// Fence implements service.Member.
func (k *consumer) Fence(name, reason string) { k.Report(name, command.ErrFenced(reason)) }

// Moved implements service.Member. The partitions may have other owners soon, so their delivery stops.
func (k *consumer) Moved(string) {
	k.follow(func() {
		k.dropTopicsLocked(k.claims.Topics()...)
		k.membership = nil
		k.conn.task(k.rejoin)
	})
}

// rejoin joins the group at its next coordinator.
func (k *consumer) rejoin() {
	var reported errcode.Code
	report := func(err *errcode.Error) { // a person could not type between repeated errors
		if err.Code != reported {
			reported = err.Code
			k.send(withHint(err, "the server keeps trying, until you send LEAVE"))
		}
	}
	join := func() *errcode.Error {
		k.asking.Lock()
		defer k.asking.Unlock()
		if isClosed(k.ended) {
			return nil
		}
		m, err := k.join(false)
		if err == nil {
			k.start(m)
		}
		return err
	}
	if err := k.conn.retryJoin(join, failoverTime, report, k.ended); err != nil {
		k.fail(err)
	}
}

// send reports an error that is no answer to a request.
func (k *consumer) send(e *errcode.Error) {
	k.conn.box.Send(func(dst []byte) []byte { return line.AppendAsyncErr(dst, e, "CONSUME "+k.request.Group) })
}

// stop ends the delivery for good. It returns the membership, which may be nil, and false if the consumer had stopped.
func (k *consumer) stop() (_ *membership, wasRunning bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if isClosed(k.ended) {
		return nil, false
	}
	m := k.membership
	k.stopLocked()
	return m, true
}

func (k *consumer) stopLocked() {
	close(k.ended)
	k.membership = nil
	for _, r := range k.readers {
		r.closeLocked()
	}
}

// leave ends the consumer, and returns false if it had ended before. On return the partitions are free for other members,
// and the connection may join the group again.
func (k *consumer) leave() bool {
	m, wasRunning := k.stop()
	k.asking.Lock() // waits for a join or another leave
	defer k.asking.Unlock()
	if m != nil {
		_ = m.Leave() // it has ended in any case
	}
	k.conn.groups.consumers.remove(k)
	return wasRunning
}

// fail ends the consumer because of an error, so that other members get its partitions. It does not block.
func (k *consumer) fail(cause *errcode.Error) {
	k.conn.detach(func() {
		if k.leave() {
			k.send(errcode.New(cause.Code, "this connection is not a member any more: "+cause.What, cause.Hint))
		}
	})
}

// disconnect ends the consumer, because the connection has ended.
func (k *consumer) disconnect() {
	if m, _ := k.stop(); m != nil {
		m.Disconnect()
	}
}

// memberID returns the id in the present membership, or "".
func (k *consumer) memberID() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.membership == nil {
		return ""
	}
	return k.membership.id
}
