// Package member makes a client a member of a consumer group. It joins, follows the assignments of the server, commits
// positions, and joins again when the membership has ended. Records are read by its Host.
package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// purpose names the connection in logs and hooks.
const purpose = "group"

// Options are immutable once New has read them.
type Options struct {
	Group          string
	Topics         []string // topics and patterns
	ID             string   // id with which the member can return after a reconnect; empty: the server chooses one
	Session        time.Duration
	Manual         bool // commit only when Commit or CommitAll is called
	CommitInterval time.Duration
}

// Host reads the partitions that a Member owns. The Member makes one call at a time. ctx ends when the partitions are
// about to be lost.
type Host interface {
	// Assigned starts to read partitions at Member.Next of each assignment. A partition that is already being read
	// continues there too.
	Assigned(ctx context.Context, all []*Assignment)
	// Revoked stops reading partitions. Their records can be committed until Revoked returns.
	Revoked(ctx context.Context, all []*Assignment)
	// Lost stops reading partitions that other members may own already.
	Lost(ctx context.Context, all []*Assignment)
	// Notified gets an error of the server after which the membership continues. It is called on the reader of the
	// connection, also during other calls, so it must not block.
	Notified(err error)
	// Ended is called once if the Member cannot join again.
	Ended(err error)
}

// Member is a member of a group. HandOver and Finish are called by the goroutine that processes the records; other
// methods may be called concurrently.
type Member struct {
	host    Host
	opt     Options
	link    *link.Options
	tracker tracker
	stop    chan struct{} // closed by Close
	once    sync.Once
	wg      sync.WaitGroup
	turn    chan struct{} // holds a token while positions are committed
	current atomic.Pointer[session]
	// uncommitted is true if positions of processed records were not stored when the last membership ended.
	uncommitted atomic.Bool
	// unreachable is set when the member has given up its broker, until the next attempt to join.
	unreachable atomic.Pointer[link.UnreachableError]

	// Used by Join, and afterwards by run.
	dialer link.Dialer
	keptID string        // the id that the server had chosen before its broker became unreachable
	shown  []*Assignment // assignments whose partitions the host reads
	fenced bool          // the server has ended the last membership
	err    error         // the result of Close
}

// New returns a Member that has not joined.
func New(host Host, shared *link.Options, opt Options) *Member {
	return &Member{
		host: host, opt: opt, link: shared, stop: make(chan struct{}), turn: make(chan struct{}, 1), dialer: link.NewDialer(shared, purpose, true),
		tracker: tracker{manual: opt.Manual, current: make(map[key]*Assignment)},
	}
}

// Join begins the membership. It retries until ctx ends.
func (m *Member) Join(ctx context.Context) error {
	s, err := m.join(ctx)
	if err == nil {
		m.wg.Go(func() { m.run(s) })
	}
	return err
}

// join begins a membership.
func (m *Member) join(ctx context.Context) (*session, error) {
	for failures := 1; ; failures++ {
		s, err := m.tryJoin(ctx)
		if err == nil {
			m.link.Log.Info("joined", "component", purpose, "group", m.opt.Group, "member", s.id)
			return s, nil
		}
		// A group can be deleted while a client joins. The next attempt creates it.
		if m.link.Once || ctx.Err() != nil || !fault.IsRetriable(err) && !fault.HasCode(err, errcode.UnknownGroup) {
			return nil, err
		}
		m.link.Log.Debug("cannot join", "component", purpose, "group", m.opt.Group, "err", err)
		if ended := m.link.Backoff.Wait(ctx, failures); ended != nil {
			return nil, fmt.Errorf("%w: %w", ended, err)
		}
	}
}

func (m *Member) tryJoin(ctx context.Context) (*session, error) {
	m.avoidUnreachable()
	conn, parser, where, err := m.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s := &session{member: m, address: where, begin: time.Now(), wake: make(chan struct{}, 1), ended: make(chan struct{})}
	s.validFor.Store(int64(m.opt.Session))
	s.link = link.New(conn, parser, s, m.link)
	m.wg.Go(func() {
		if verdict := s.link.WatchBroker(where, m.opt.Topics[0]); verdict != nil {
			m.unreachable.Store(verdict)
			s.fail(verdict)
		}
	})
	if err := m.checkID(ctx, s.link); err != nil {
		s.link.Close()
		return nil, err
	}
	text := "JOIN " + m.opt.Group + " " + strings.Join(m.opt.Topics, " ") + " session=" + address.FormatDuration(m.opt.Session)
	if id := cmp.Or(m.opt.ID, m.keptID); id != "" {
		text += " member=" + id
	}
	a, err := s.link.Call(ctx, text, false)
	if err != nil {
		s.link.Close()
		return nil, err
	}
	s.id, _, _ = strings.Cut(string(a.Detail), " ")
	m.current.Store(s)
	m.fenced = false
	return s, nil
}

// avoidUnreachable chooses another broker if the last one is unreachable. The coordinator may not notice that the
// connection has ended, so the member keeps its id. Otherwise its partitions would wait for the end of the old session.
func (m *Member) avoidUnreachable() {
	verdict := m.unreachable.Swap(nil)
	if verdict == nil {
		return
	}
	m.dialer.Avoid(verdict)
	if last := m.current.Load(); last != nil {
		m.keptID = last.id
	}
}

// checkID returns an error if the server has ended the last membership because another client has joined with the same id.
// To join again would end that client's membership, and so on for ever.
func (m *Member) checkID(ctx context.Context, l *link.Link) error {
	if !m.fenced || m.opt.ID == "" {
		return nil
	}
	a, err := l.Call(ctx, "GROUP INFO "+m.opt.Group, false)
	if fault.HasCode(err, errcode.UnknownGroup) {
		return nil
	}
	if err != nil {
		return err
	}
	var info struct {
		Members []struct {
			ID        string `json:"id"`
			Connected bool   `json:"connected"`
		} `json:"member_list"`
	}
	if err := json.Unmarshal(a.Data, &info); err != nil {
		return fault.Violation("the answer to GROUP INFO cannot be read: %v", err)
	}
	for _, other := range info.Members {
		if other.ID == m.opt.ID && other.Connected {
			return fmt.Errorf("%w: another client has joined with the member id %s; give each client an id of its own", fault.ErrNotOwner, m.opt.ID)
		}
	}
	return nil
}

// run handles the events of a membership, and joins again when it has ended, until Close.
func (m *Member) run(s *session) {
	ctx, cancel := link.Until(context.Background(), m.stop)
	defer cancel()
	for failures := 1; ; failures++ {
		joined := time.Now()
		if m.serve(s) {
			return
		}
		m.lost(s)
		if m.link.Once {
			m.end(s, s.err)
			return
		}
		if time.Since(joined) > m.opt.Session {
			failures = 1
		}
		err := m.link.Backoff.Wait(ctx, failures)
		var next *session
		if err == nil {
			next, err = m.join(ctx)
		}
		if err != nil {
			m.end(s, err)
			return
		}
		s = next
		m.uncommitted.Store(false)
	}
}

// end sets the result of Close after the last membership, and calls Host.Ended if the member cannot join again.
func (m *Member) end(last *session, err error) {
	switch {
	case !errors.Is(err, fault.ErrClosed):
		m.err = fmt.Errorf("join group %s again: %w", m.opt.Group, err)
		m.host.Ended(m.err)
	case m.uncommitted.Load():
		m.err = m.errUncommitted(last)
	}
}

// errUncommitted returns the result of Close if the last membership ended before all processed records were committed.
func (m *Member) errUncommitted(last *session) error {
	<-last.ended
	return fmt.Errorf("group %s: the last processed records are not committed: %w", m.opt.Group, last.err)
}

// serve handles the events of a membership until it ends. It returns true if the member was closed, and has left.
func (m *Member) serve(s *session) (closed bool) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer s.link.Close()
	tasks.Go(s.renew)
	if !m.opt.Manual {
		tasks.Go(func() { m.commitRegularly(s) })
	}
	for {
		select {
		case <-m.stop:
			m.err = m.leave(s)
			return true
		case <-s.ended:
			return false
		case <-s.wake:
		}
		for kind, ok := s.peek(); ok && !s.link.HasEnded() && !m.isClosed(); kind, ok = s.peek() {
			m.handle(s, kind)
		}
	}
}

func (m *Member) isClosed() bool {
	select {
	case <-m.stop:
		return true
	default:
		return false
	}
}

// handle passes the oldest event on to the host.
func (m *Member) handle(s *session, kind eventKind) {
	ctx, cancel := s.within(m.opt.Session * 3 / 4) // the rest of the session time is for the answer to the server
	defer cancel()
	if kind == revoke {
		m.release(ctx, s)
		return
	}
	e := s.pop()
	if kind == assign {
		m.hide(e.all)
		m.shown = append(m.shown, e.all...)
		m.host.Assigned(ctx, e.all)
		return
	}
	// Leave out partitions that the host does not read any more, because a REVOKE came first.
	lost := slices.DeleteFunc(e.all, func(a *Assignment) bool { return !slices.Contains(m.shown, a) })
	if len(lost) > 0 {
		m.hide(lost)
		m.host.Lost(ctx, lost)
	}
}

// within returns a context that ends after d or with the session.
func (s *session) within(d time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	ctx, done := link.Until(ctx, s.ended)
	return ctx, func() { done(); cancel() }
}

// hide removes the partitions of the given assignments from shown.
func (m *Member) hide(all []*Assignment) {
	gone := make(map[key]bool, len(all))
	for _, a := range all {
		gone[a.key] = true
	}
	m.shown = slices.DeleteFunc(m.shown, func(a *Assignment) bool { return gone[a.key] })
}

// release carries out a REVOKE: the application finishes its records, their positions are committed, and the server may
// assign the partitions to other members.
func (m *Member) release(ctx context.Context, s *session) {
	// ACCEPT confirms all lines of the REVOKE, so all must have arrived. The server sends them together, so they arrive
	// before its answer to this PING.
	if _, err := s.link.Call(ctx, "PING", true); err != nil {
		s.fail(err)
		return
	}
	e := s.pop()
	m.waitProcessed(ctx, e.all)
	m.hide(e.all)
	m.host.Revoked(ctx, e.all)
	if err := m.store(ctx, nil); err != nil {
		m.link.Log.Warn("offsets were not committed before a rebalance; the next member repeats records",
			"component", purpose, "group", m.opt.Group, "err", err)
	}
	m.tracker.end(e.all...)
	last, cancel := s.within(m.opt.Session) // a new context, because ctx may have ended
	defer cancel()
	if err := s.accept(last, e.generation); err != nil {
		s.fail(err)
	}
}

// waitProcessed waits until the application has processed its records of the given partitions. It stops after half of
// the session time, before the server ends the membership. Then another member processes the records again.
func (m *Member) waitProcessed(ctx context.Context, all []*Assignment) {
	ctx, cancel := context.WithTimeout(ctx, m.opt.Session/2)
	defer cancel()
	for {
		moved := m.tracker.processing(all)
		if moved == nil {
			return
		}
		select {
		case <-moved:
		case <-m.stop:
			return
		case <-ctx.Done():
			m.link.Log.Warn("the application takes long for a record; another member will process it, too", "component", purpose, "group", m.opt.Group)
			return
		}
	}
}

// lost reports the end of a membership to the host.
func (m *Member) lost(s *session) {
	m.fenced = s.fence != nil
	m.link.Log.Warn("membership has ended", "component", purpose, "group", m.opt.Group, "err", s.err)
	if len(m.shown) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), m.opt.Session)
	defer cancel()
	all := m.shown
	m.shown = nil
	m.host.Lost(ctx, all)
}

// leave releases all partitions and ends the membership.
func (m *Member) leave(s *session) error {
	ctx, cancel := s.within(m.opt.Session * 3 / 4)
	defer cancel()
	m.tracker.revokeAll()
	if len(m.shown) > 0 {
		m.host.Revoked(ctx, m.shown)
	}
	err := m.store(ctx, nil)
	s.endAssignments()
	if _, failed := s.link.Call(ctx, "LEAVE "+m.opt.Group, false); err == nil {
		err = failed
	}
	switch {
	case s.link.HasEnded() && m.uncommitted.Load():
		return m.errUncommitted(s)
	case s.link.HasEnded() || err == nil: // the membership ends with the connection
		return nil
	}
	return fmt.Errorf("leave group %s: %w", m.opt.Group, err)
}

// Close commits the positions of processed records and leaves the group. It returns the first failure. It may be called
// more than once, but not by the host.
func (m *Member) Close() error {
	m.once.Do(func() { close(m.stop) })
	m.wg.Wait()
	return m.err
}

// ID returns the id of the newest membership.
func (m *Member) ID() string { return m.current.Load().id }

// HandOver reports whether the application may process the records of an assignment below the offset next. The records
// that were handed over before count as processed. seeks is the result of Next with which the records were fetched.
func (m *Member) HandOver(a *Assignment, seeks int64, next Offset) bool {
	return m.current.Load().isValid() && m.tracker.handOver(a, seeks, next)
}

// Seek moves all the given partitions, or none. It returns the assignments that the host must read again from Next.
func (m *Member) Seek(positions []Position) ([]*Assignment, error) { return m.tracker.seek(positions) }

// Next returns the offset of the next record to hand over, and the number of seeks in the assignment.
func (m *Member) Next(a *Assignment) (_ Offset, seeks int64) { return m.tracker.next(a) }

// Finish marks the records that were handed over as processed, because the application asks for more.
func (m *Member) Finish() { m.tracker.finish() }

// Processed returns the offset after the last processed record of an assignment.
func (m *Member) Processed(a *Assignment) Offset { return m.tracker.processed(a) }

// Positions returns the offset after the last record that was handed over, for each partition that the member owns.
func (m *Member) Positions() []Position { return m.tracker.positions() }
