package commitlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// Remote is the Log of a partition that another broker leads. The leader assigns offsets and epochs, and checks
// conditions. Nothing is appended with Append. After Close, write groups without an answer have an unknown outcome.
type Remote interface {
	Log
	Uplink
	// Forward sends a write group to the leader. It must not block. The leader writes the write groups in the order of
	// the calls, and answer is called once for each.
	Forward(g Forwarded, answer func(Answer))
	// Refresh returns when the offsets include everything that was acknowledged before the call.
	Refresh(ctx context.Context) error
	// RefreshAt is Refresh for a read of a committed record, for which the leader asks no follower.
	RefreshAt(ctx context.Context, off record.Offset) error
	// Opened returns where the log ended when the leader opened it. It returns false as long as the leader has not
	// answered anything.
	Opened() (record.Offset, bool)
	// EndAt returns where the log ended at a time before the first answer of the leader. If the leader was running
	// then, this is the end in that answer, because no earlier one is known.
	EndAt(t time.Time) record.Offset
	// Bind sets the partition that gets the reports. Call it once, before all other methods.
	Bind(p *Partition)
}

// Uplink has the methods of a Remote that concern the connection to the leader.
type Uplink interface {
	// SetLeader sends later requests to another broker. It is called only for replicated partitions.
	SetLeader(l Leader)
	// KeepStart raises the start of the log until the next report of a leader. It is called when this broker stops leading.
	KeepStart(start record.Offset)
	// Away returns why there is no connection to a leader, or nil.
	Away() error
	// Follow makes the leader report when its high watermark moves, or ends that.
	Follow(on bool)
	// Ask sends a question to the leader.
	Ask(ctx context.Context, q Question) (Reply, error)
	// Durability returns the word for synced records.
	Durability() string
}

// Forwarded is a write group for another broker. Its slices are valid until the answer.
type Forwarded struct {
	Batches []byte // with any offsets
	Records int32
	// Replicated is set if the partition has several replicas. Only then do the next two fields count.
	Replicated bool
	Epoch      record.Epoch // see Fenced
	LeaderOnly bool         // see Batches
	// SchedulesChecked applies to all records; see Batches.
	SchedulesChecked bool
	RollupDenied     bool // see Batches
	// Conditions has an element for each record, or is empty.
	Conditions []Conditions
	// Chains has an element for each batch if these are several numbered ones, and is otherwise empty. It is the index
	// of the first batch in the same chain.
	Chains []int32
	// Early is called with the offset of the first record before readers can see the records, or with conditions or
	// chains for each request that is written. It is nil if no publisher needs that.
	Early func(index int32, at record.Offset)
}

// Answer is the leader's answer to a write group: an outcome for all records, or one for each.
type Answer struct {
	Outcome
	Each []Outcome // set if the write group has conditions or chains, and Err is nil
}

// ErrAway is the cause of an error for a write group that was not sent, and ErrCut for one that may have been written.
var (
	ErrAway = errors.New("the leader cannot be reached")
	ErrCut  = errors.New("the connection to the leader has ended")
)

// OpenRemote returns a running partition that another broker leads.
func OpenRemote(name storage.Partition, l Remote, o Options) *Partition {
	p := newPartition(name, route{role: roleForwarding, log: l, remote: l}, o)
	l.Bind(p)
	p.writer.Go(p.commitAll)
	return p
}

// IsKnown reports whether a leader has answered, or this broker serves readers as the leader. Before that, the offsets
// are not known.
func (p *Partition) IsKnown() bool {
	r := p.route.Load()
	if r.role == roleLeading {
		return !r.began.IsZero() && p.txns.isKnown.Load()
	}
	_, known := r.remote.Opened()
	return known && p.txns.isKnown.Load()
}

// remoteCloseTime is how long a partition that is being closed waits for the answers of its leader.
const remoteCloseTime = 2 * time.Second

// Moved reports the high watermark of the leader. It has no effect while readers get this broker's log: a later leader
// has other records at the offsets that are not committed here. Only Reported moves a stable offset.
func (p *Partition) Moved(end record.Offset) {
	p.watermark.mu.Lock()
	moved := p.moveLocked(end)
	p.watermark.mu.Unlock()
	if moved {
		p.watchers.wake()
	}
}

func (p *Partition) moveLocked(end record.Offset) bool {
	moved := p.IsRemote() && end > p.HighWatermark()
	if moved {
		p.watermark.setLocked(end)
	}
	return moved
}

// Fell reports that the leader's log was cut, and the lowest high watermark since the last report.
func (p *Partition) Fell(end record.Offset) {
	p.watermark.mu.Lock()
	if end < p.HighWatermark() {
		p.watermark.fallLocked(end)
	}
	p.watermark.mu.Unlock()
	p.watchers.wake()
}

// Wake makes readers and waiting write groups look again, because the leader can be reached again.
func (p *Partition) Wake() {
	p.inFlight.changed.Broadcast()
	p.watchers.wake()
}

// forwarder sends write groups to the leader on another broker, and passes its answers on.
type forwarder struct {
	cfg      *config
	queue    *writeQueue
	inFlight *inFlight
	moved    func(end record.Offset) // reports that the leader has committed the records below end
}

// forward sends g to the leader.
func (fw *forwarder) forward(g *writeGroup, r *route) {
	if len(g.conditions) > 0 && !g.conditional { // it was gathered while the only replica was here
		fw.inFlight.resolve(g, Outcome{Err: notLeader(fw.cfg.address)})
		return
	}
	if !g.whole {
		g.buf = g.batch.Finish(0, 0)
	}
	f := Forwarded{Batches: g.forLog().Joined(), Records: g.records(), Replicated: r.isReplicated(), Epoch: r.epoch, LeaderOnly: g.leaderOnly}
	f.SchedulesChecked = g.schedulesChecked
	f.RollupDenied = g.rollupDenied
	if g.numbered && len(g.waiters) > 1 {
		f.Chains = g.chains()
	}
	early := false
	for i := range g.waiters {
		if o, ok := g.waiters[i].completion.(EarlyObserver); ok && o.WantsOffsets() {
			early = true
		}
	}
	if early {
		f.Early = g.reportEarly
	}
	for i := range g.conditions {
		f.Conditions = append(f.Conditions, g.conditions[i].Conditions)
	}
	r.remote.Forward(f, func(a Answer) {
		fw.applyEach(g, a.Each)
		if why := a.refusal(); r.isReplicated() && why != nil {
			if a.Each != nil {
				fw.inFlight.mu.Lock()
				g.state = groupReturning
				fw.inFlight.mu.Unlock()
				g.removeAnswered(a.Each)
			}
			fw.sendAgain(g, why)
		} else {
			fw.answered(g, a)
		}
	})
}

// chains returns Forwarded.Chains.
func (g *writeGroup) chains() []int32 {
	all := make([]int32, len(g.waiters))
	first := make(map[*Chain]int32)
	for i := range g.waiters {
		chain := g.waiters[i].link.chain
		if _, seen := first[chain]; !seen || chain == nil {
			first[chain] = int32(i)
		}
		all[i] = first[chain]
	}
	return all
}

// refusal returns ErrNotLeader or ErrAway if the write group, or its end, was not written for that reason, and
// otherwise nil.
func (a *Answer) refusal() error {
	is := func(o Outcome, cause error) bool { return o.Err != nil && errors.Is(o.Err, cause) }
	switch {
	case is(a.Outcome, ErrAway):
		return ErrAway
	case is(a.Outcome, ErrNotLeader), len(a.Each) > 0 && is(a.Each[len(a.Each)-1], ErrNotLeader):
		return ErrNotLeader
	}
	return nil
}

// sendAgain returns a forwarded write group to the writer, for the next leader.
func (fw *forwarder) sendAgain(g *writeGroup, why error) {
	fw.inFlight.mu.Lock()
	g.state = groupWaiting
	if errors.Is(why, ErrNotLeader) {
		g.epoch++
	}
	fw.inFlight.changed.Broadcast()
	fw.inFlight.mu.Unlock()
	fw.queue.request(jobSendAgain)
}

// removeAnswered completes and removes the requests that the former leader has still checked.
func (g *writeGroup) removeAnswered(each []Outcome) {
	if g.numbered {
		g.removeRequests(func(w *waiter, _ []byte) bool {
			o := each[0]
			each = each[1:]
			if o.Err != nil && errors.Is(o.Err, ErrNotLeader) {
				return false
			}
			w.completion.Resolved(o)
			return true
		})
		return
	}
	for i, o := range each {
		if o.Err == nil || !errors.Is(o.Err, ErrNotLeader) {
			g.waiters[i].completion.Resolved(o)
			g.waiters[i].completion = nil
			g.conditions[i].removed = true
		}
	}
	g.encodeAgain(time.Time{})
	g.conditions = slices.DeleteFunc(g.conditions, func(c conditional) bool { return c.removed })
	for i := range g.conditions {
		g.conditions[i].record = int32(i)
		g.conditions[i].waiter = int32(i)
	}
}

// reportEarly reports the offsets of the write group, or of one request if each has its own outcome.
func (g *writeGroup) reportEarly(index int32, at record.Offset) {
	if !g.conditional && !g.numbered {
		g.reportOffsets(at)
	} else if o, ok := g.waiters[index].completion.(OffsetObserver); ok {
		o.OffsetsAssigned(at, g.waiters[index].n)
	}
}

// sharesChain reports whether two write groups have requests of the same chain.
func (g *writeGroup) sharesChain(other *writeGroup) bool {
	if !g.whole || !other.whole {
		return false
	}
	for i := range g.waiters {
		chain := g.waiters[i].link.chain
		if chain != nil && slices.ContainsFunc(other.waiters, func(w waiter) bool { return w.link.chain == chain }) {
			return true
		}
	}
	return false
}

// applyEach moves the high watermark past the written requests of g, and breaks the chains of the failed ones.
func (fw *forwarder) applyEach(g *writeGroup, each []Outcome) {
	for i := range each {
		o := &each[i]
		w := &g.waiters[i]
		o.N = int(w.n)
		switch {
		case o.Err == nil && !g.leaderOnly:
			fw.moved(o.Base + record.Offset(o.N))
		case o.Err != nil && !errors.Is(o.Err, ErrNotLeader):
			w.link.Break()
		}
	}
}

// answered passes the leader's answer on to the publishers.
func (fw *forwarder) answered(g *writeGroup, a Answer) {
	if a.Err == nil && a.Each == nil && !g.leaderOnly {
		fw.moved(a.Base + record.Offset(a.N))
	}
	g.each = a.Each
	if a.Err != nil {
		a.Err = forwardError(fw.cfg.address, a.Err)
	}
	fw.inFlight.resolve(g, a.Outcome)
}

// Report is what the readers at another broker need of the leader.
type Report struct {
	HighWatermark, Stable record.Offset
	Opened                record.Offset // see OpenedBound
	// Hidden is an update of a removal.Feed. It is empty exactly if the leader's log has no transactions.
	Hidden []byte
}

// Report returns the report for a broker with a RemovedPosition.
func (p *Partition) Report(at removal.Position) Report {
	opened := p.txns.OpenedBound()
	if end := p.HighWatermark(); !p.UsesTransactions() {
		return Report{HighWatermark: end, Stable: end, Opened: opened}
	}
	p.watermark.mu.Lock()
	defer p.watermark.mu.Unlock()
	return Report{HighWatermark: p.HighWatermark(), Stable: p.ReadBound(), Opened: opened, Hidden: p.removals.shown.Update(at)}
}

// Reported applies a report, which may be late or from a former leader. After removal.ErrGap, ask for another one.
func (p *Partition) Reported(r Report) (err error) {
	w := &p.watermark
	w.mu.Lock()
	p.txns.reportedOpened.Store(int64(r.Opened))
	bound := w.readBound()
	switch {
	case !p.UsesTransactions() || r.Stable < bound:
	case p.IsRemote():
		err = p.txns.showLocked(r.Stable, r.Hidden)
	case r.Stable > bound: // this broker is about to follow the sender
		err = removal.ErrGap
	}
	moved := p.moveLocked(r.HighWatermark) || w.readBound() > bound
	w.mu.Unlock()
	if moved {
		p.watchers.wake()
	}
	return err
}
