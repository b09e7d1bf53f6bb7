package member

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// eventKind is the effect of an event on its assignments.
type eventKind uint8

const (
	assign eventKind = iota
	revoke
	lose // the server has taken the partitions without a REVOKE
)

// event is a change of assignments that was not reported to the host yet.
type event struct {
	kind       eventKind
	generation int64
	all        []*Assignment
}

// session is one membership, from a JOIN to the end of its connection. It is the handler of the connection's link.
type session struct {
	member  *Member
	address string // HOST:PORT of the server
	link    *link.Link
	id      string // the member's id in the group
	begin   time.Time
	over    atomic.Bool // the assignments have ended
	fence   error       // the error with which the server has ended the membership; used by the link's reader
	// validFor is a time in nanoseconds after begin. Until then the membership certainly exists; each answered PING extends
	// it. Later, the server may have given the partitions to other members.
	validFor atomic.Int64
	wake     chan struct{} // one slot; signals a new event
	ended    chan struct{} // closed when the link has ended
	err      error         // why the link ended; set before ended is closed

	mu     sync.Mutex
	events []event // guarded by mu; at most a few per partition, because the server waits for ACCEPT
}

// Message handles ASSIGN and REVOKE. As soon as a REVOKE has arrived, no more records of its partitions are handed
// over.
func (s *session) Message(f *line.Frame) error {
	kind := assign
	switch f.Kind {
	case line.FrameAssign:
	case line.FrameRevoke:
		kind = revoke
	default:
		return fault.Violation("a record for %.80q that nobody asked for", f.Subject)
	}
	generation, positions, err := s.parse(string(f.Detail), kind)
	if err != nil {
		return err
	}
	t := &s.member.tracker
	if kind == assign {
		s.push(event{kind, generation, t.assign(generation, positions)})
	} else {
		s.push(event{kind, generation, t.revoke(generation, positions)})
	}
	return nil
}

// parse parses the text of an event: <group> <generation> <topic>/<p>[@<next>]….
func (s *session) parse(detail string, kind eventKind) (generation int64, positions []Position, _ error) {
	fields := strings.Fields(detail)
	if len(fields) < 3 || fields[0] != s.member.opt.Group {
		return 0, nil, fault.Violation("the event %.80q is not of group %s", detail, s.member.opt.Group)
	}
	generation, err := strconv.ParseInt(fields[1], 10, 64)
	for _, field := range fields[2:] {
		a, fail := address.Parse([]byte(field))
		if err == nil {
			err = fail
		}
		if err != nil || a.Partition == partition.None || (a.Position.Kind == address.Offset) != (kind == assign) {
			return 0, nil, fault.Violation("the event %.80q cannot be read", detail)
		}
		positions = append(positions, Position{string(a.Topic), a.Partition, record.Offset(a.Position.N)})
	}
	return generation, positions, nil
}

// push queues an event. Lines of the same kind and generation are merged into one event.
func (s *session) push(e event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.events); n > 0 && s.events[n-1].kind == e.kind && s.events[n-1].generation == e.generation {
		s.events[n-1].all = append(s.events[n-1].all, e.all...)
	} else {
		s.events = append(s.events, e)
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// peek returns the kind of the oldest event, or false if there is no event. More lines may still be merged into that
// event.
func (s *session) peek() (eventKind, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.events) == 0 {
		return 0, false
	}
	return s.events[0].kind, true
}

// pop removes the oldest event.
func (s *session) pop() event {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.events[0]
	s.events = s.events[1:]
	return e
}

// Async ends the session if the server has ended the membership, and passes a notice of deleted records on.
func (s *session) Async(code errcode.Code, err error) {
	switch code {
	case errcode.StaleGeneration:
		s.endAssignments()
		s.fence = err
	case errcode.OffsetOutOfRange:
		s.member.host.Notified(err)
	}
}

// Drained implements link.Handler.
func (s *session) Drained() error { return s.fence }

// Ended implements link.Handler.
func (s *session) Ended(err error) {
	s.endAssignments()
	s.err = err
	s.member.dialer.ReportEnd(s.address, err)
	close(s.ended)
}

// endAssignments ends the session's assignments. Only the first call has an effect, because the tracker may already
// hold assignments of the next session.
func (s *session) endAssignments() {
	if !s.over.Swap(true) && s.member.tracker.endAll() {
		s.member.uncommitted.Store(true)
	}
}

// fail ends the session. The application gets no more records of its partitions.
func (s *session) fail(err error) {
	s.endAssignments()
	s.link.Fail(err)
}

var errExpired = errors.New("server did not answer within the session, so other members may own the partitions")

// isValid reports whether the server is certain to have the client as a member. It ends an expired session.
func (s *session) isValid() bool {
	if time.Since(s.begin) < time.Duration(s.validFor.Load()) {
		return true
	}
	s.fail(errExpired)
	return false
}

// checksPerSession is the number of PINGs that renew sends during the session time.
const checksPerSession = 4

// renew sends PINGs, which keep the membership alive, until the session ends.
func (s *session) renew() {
	length := s.member.opt.Session
	tick := time.NewTicker(length / checksPerSession)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.ended:
			return
		}
		if !s.isValid() {
			return
		}
		sent := time.Since(s.begin)
		answered := func(a link.Answer) {
			if a.Err == nil {
				s.validFor.Store(int64(sent + length))
			}
		}
		if s.link.Send("PING", link.Request{Ping: true, Done: answered}) != nil {
			return
		}
	}
}

// requestBytesMax limits the length of a request. By default, servers accept lines of 4096 bytes.
const requestBytesMax = 4000

// store sends COMMITs and waits for the answers.
func (s *session) store(ctx context.Context, marks []mark, generation int64) error {
	for len(marks) > 0 {
		text, n := commitLine(s.member.opt.Group, generation, marks)
		_, err := s.link.Call(ctx, string(text), false)
		refused := fault.HasCode(err, errcode.StaleGeneration) || fault.HasCode(err, errcode.OffsetOutOfRange)
		switch {
		case err == nil:
			s.member.tracker.commit(marks[:n])
		case !refused:
			return err
		case n > 1: // the server refuses all positions if one is wrong, so send each on its own
			for i := range n {
				if err := s.store(ctx, marks[i:i+1], generation); err != nil {
					return err
				}
			}
		default:
			s.giveUp(marks[0], err)
		}
		marks = marks[n:]
	}
	return nil
}

// commitLine returns a COMMIT for the first n marks.
func commitLine(group string, generation int64, marks []mark) (text []byte, n int) {
	text = fmt.Appendf(nil, "COMMIT %s %d", group, generation)
	for n < len(marks) && (n == 0 || len(text) < requestBytesMax-addressBytesMax) {
		text = address.AppendAddress(append(text, ' '), marks[n].of.Topic, marks[n].of.Partition, marks[n].next)
		n++
	}
	return text, n
}

// addressBytesMax is the size of the longest address with an offset.
const addressBytesMax = 300

// giveUp handles a position that the server will never accept.
func (s *session) giveUp(m mark, err error) {
	if fault.HasCode(err, errcode.OffsetOutOfRange) {
		// Records were deleted or truncated, so the position is outside of the log. It is marked as committed, so that
		// it is not sent again.
		s.member.link.Log.Warn("committed offset is outside the log", "component", purpose, "group", s.member.opt.Group,
			"topic", m.of.Topic, "partition", m.of.Partition, "offset", m.next, "err", err)
		s.member.tracker.commit([]mark{m})
		return
	}
	// The server has taken the partition without a REVOKE, for example because its topic was deleted. If the partition
	// was assigned again, the ASSIGN arrived first and has ended the old assignment.
	if s.member.tracker.end(m.of) {
		s.push(event{kind: lose, all: []*Assignment{m.of}})
	}
}

// accept confirms a REVOKE.
func (s *session) accept(ctx context.Context, generation int64) error {
	_, err := s.link.Call(ctx, fmt.Sprintf("ACCEPT %s %d", s.member.opt.Group, generation), false)
	return err
}
