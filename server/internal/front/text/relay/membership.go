package relay

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Member gets the events of a Membership in place of the client. Its methods must not block.
type Member interface {
	Assign(name string, generation group.Generation, positions []group.StoredPosition)
	Revoke(name string, generation group.Generation, partitions []group.Partition)
	// Report passes on an error. STALE_GENERATION means that the membership has ended.
	Report(name string, fault *errcode.Error)
	// Moved reports that the connection to the coordinator has ended.
	Moved(name string)
}

// Membership is the membership of a CONSUME whose coordinator is another broker. Its methods match those of
// service.Membership, and send their requests on the relay.
type Membership struct {
	ID string

	session  *Session
	relay    *Relay
	name     string
	member   Member
	isJoined bool // the other broker has accepted it; used only by the relay's reader
}

// Consume sends the client's CONSUME, which only joins the group at the other broker. Events may precede the return.
func (s *Session) Consume(ctx context.Context, at Target, name string, request []byte, to Member) (*Membership, group.Generation, *errcode.Error) {
	r, err := s.open(ctx, at)
	if err != nil {
		return nil, 0, Failed(err)
	}
	m := &Membership{session: s, relay: r, name: name, member: to}
	s.mu.Lock()
	if s.relay == r { // otherwise the connection has ended, and ask fails
		s.members[name] = m
	}
	s.mu.Unlock()
	answered := make(chan Reply, 1)
	fault := s.ask(r, request, func(frame []byte) {
		reply := replyIn(frame)
		m.isJoined = reply.Refusal == nil
		answered <- reply
	})
	var generation group.Generation
	if fault == nil {
		generation, fault = m.readAnswer(answered)
	}
	if fault != nil {
		m.forget()
		return nil, 0, fault
	}
	return m, generation, nil
}

// readAnswer takes the member's id from the answer to CONSUME. There is no answer if the client has gone.
func (m *Membership) readAnswer(answered <-chan Reply) (group.Generation, *errcode.Error) {
	select {
	case reply := <-answered:
		if reply.Refusal != nil {
			return 0, reply.Refusal
		}
		detail, _ := reply.Result.(string)
		id, generation, _ := strings.Cut(detail, " ")
		m.ID = id
		return command.ParseGeneration([]byte(generation))
	default:
		return 0, errStopped
	}
}

// forget stops the events.
func (m *Membership) forget() {
	s := m.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.members[m.name] == m {
		delete(s.members, m.name)
	}
}

// Accept confirms the revocations up to a generation. A REVOKE may have further lines, so Accept first waits for the answer
// to a command without effect, which follows all of them.
func (m *Membership) Accept(generation group.Generation) *errcode.Error {
	if err := m.session.ask(m.relay, []byte("ACCEPT "+m.name+" 0\r\n"), func([]byte) {}); err != nil {
		return err
	}
	m.relay.Ask(fmt.Appendf(nil, "ACCEPT %s %d\r\n", m.name, generation), func([]byte, error) {})
	return nil
}

// commitBytes is the length at which a COMMIT continues in another command. With one more position, it fits into the
// smallest limits.control_line.
const commitBytes = 700

// Commit calls done once, when the positions are stored or could not be. Many positions are stored in several steps.
func (m *Membership) Commit(generation group.Generation, positions []group.Position, done func(*errcode.Error)) {
	var commands [][]byte
	for _, p := range positions {
		if len(commands) == 0 || len(commands[len(commands)-1]) >= commitBytes {
			commands = append(commands, fmt.Appendf(nil, "COMMIT %s %d", m.name, generation))
		}
		last := &commands[len(commands)-1]
		*last = address.AppendAddress(append(*last, ' '), p.Topic, p.ID, p.Next)
	}
	late := time.AfterFunc(answerTime, func() { _ = m.relay.nc.Close() }) // closing the relay fails the pending commands
	finish := Gather(len(commands), func(err *errcode.Error) {
		late.Stop()
		done(err)
	})
	for _, text := range commands {
		m.relay.Ask(line.AppendEnd(text), func(frame []byte, err error) {
			if err != nil {
				finish(errcode.Wrap(errcode.StorageUnknown, err, Failed(err).What, "the offsets may or may not be stored; the next ASSIGN shows them"))
				return
			}
			finish(replyIn(frame).Refusal)
		})
	}
}

// Leave ends the membership. After an error it has ended too, because the connection is closed then.
func (m *Membership) Leave() *errcode.Error {
	defer m.forget()
	return m.session.ask(m.relay, []byte("LEAVE "+m.name+"\r\n"), func([]byte) {})
}

// Disconnect has no effect, because the session closes its connection when the client's has ended.
func (m *Membership) Disconnect() {}

// Event implements Client. It passes a frame to the Member of its group, or else to the client.
func (s *Session) Event(f *line.Frame, text []byte) error {
	name, _, _ := strings.Cut(string(f.Detail), " ")
	var fault *errcode.Error
	s.mu.Lock()
	if f.Kind == line.FrameAsyncErr {
		name, fault = s.faultLocked(f)
	}
	m := s.members[name]
	if fault != nil && fault.Code == errcode.StaleGeneration {
		delete(s.joined, name)
		delete(s.members, name)
	}
	s.mu.Unlock()
	switch {
	case m == nil:
		s.Box.Send(func(dst []byte) []byte { return append(dst, text...) })
	case fault != nil:
		m.member.Report(name, fault)
	default:
		return m.rebalance(f)
	}
	return nil
}

// faultLocked returns the group whose membership an error is about, and that error. For others it returns "" and nil.
func (s *Session) faultLocked(f *line.Frame) (string, *errcode.Error) {
	about, text, _ := strings.Cut(string(f.Detail), ": ")
	isAbout := func(name string) bool { return errcode.Clean("JOIN "+name) == about } // Clean shortens a long name, as the sender has done
	what, hint, _ := strings.Cut(text, "; ")
	fault := errcode.New(errcode.Code(f.Code), what, hint)
	for name := range s.members {
		if isAbout(name) {
			return name, fault
		}
	}
	for name := range s.joined {
		if isAbout(name) {
			return name, fault
		}
	}
	return "", nil
}

var errBadEvent = errors.New("it has sent a malformed event")

// rebalance passes an ASSIGN or a REVOKE on.
func (m *Membership) rebalance(f *line.Frame) error {
	generation, positions, ok := command.ParseRelayedEvent(f.Detail)
	switch {
	case !ok:
		return errBadEvent
	case f.Kind == line.FrameAssign:
		m.member.Assign(m.name, generation, positions)
	default:
		partitions := make([]group.Partition, len(positions))
		for i, p := range positions {
			partitions[i] = p.Partition
		}
		m.member.Revoke(m.name, generation, partitions)
	}
	return nil
}
