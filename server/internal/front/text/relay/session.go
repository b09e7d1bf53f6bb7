package relay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
)

// Dialer opens connections on behalf of one client.
type Dialer interface {
	// Dial returns a connection that the other broker accepts as a relay.
	Dial(ctx context.Context, to Target) (net.Conn, error)
	// Connect returns the JSON for CONNECT.
	Connect() []byte
}

// Owner is the client's connection to this broker.
type Owner interface {
	Dialer
	// Ping sends the client a PING, and calls queued with its number while the outbox is locked. It returns false if
	// the client answers none, because it is a person.
	Ping(queued func(number int64)) bool
	// FlushAcks waits until the client's acknowledgements have arrived at a broker. They do not use the Relay.
	FlushAcks(ctx context.Context, broker int32)
}

// Session is what a client has at the broker that runs the groups of one coordinator partition. It connects when it is
// first used.
type Session struct {
	Box   *outbox.Outbox
	Stop  <-chan struct{} // closed when the client's connection ends
	Owner Owner

	opening     iolock.Mutex // held while a connection is opened
	subscribing iolock.Mutex // held until a subscription has its answer, so that its lines are not mixed with those of others

	mu      sync.Mutex
	relay   *Relay
	joined  map[string]string        // the client's member ids, by group
	members map[string]*Membership   // the memberships of CONSUME, indexed by group
	subs    map[string]*Subscription // by sid
	pings   []int64                  // numbers of the PINGs to the client that stand for one of the other broker
	over    bool
}

var _ Client = (*Session)(nil)

// answerTime is how long a client waits for the answer to a command.
const answerTime = 30 * time.Second

// open returns the connection to a broker.
func (s *Session) open(ctx context.Context, at Target) (*Relay, error) {
	s.opening.Lock()
	defer s.opening.Unlock()
	s.mu.Lock()
	r, over := s.relay, s.over
	s.mu.Unlock()
	if over {
		return nil, errors.New("the client has gone")
	}
	if r != nil {
		if !r.hasEnded() {
			return r, nil
		}
		r.Close() // returns after Ended, which would otherwise end the use of the new connection
	}
	r, err := Dial(ctx, at, s.Owner, s)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.relay = r
	s.joined = make(map[string]string)
	s.members = make(map[string]*Membership)
	s.subs = make(map[string]*Subscription)
	over = s.over
	s.mu.Unlock()
	if over {
		r.Close()
	}
	return r, nil
}

// Do sends a command of the client to a broker, and passes the answer on. All earlier requests of the
// client have their answers, so that events after this answer stay behind it.
// isRefused reports that this answer is an error.
func (s *Session) Do(ctx context.Context, at Target, cmd *line.Command) (isRefused bool, _ *errcode.Error) {
	r, err := s.open(ctx, at)
	if err != nil {
		return false, Failed(err)
	}
	var refused atomic.Bool // the answer may come after the wait has ended
	var answered sync.Once
	fault := s.ask(r, CommandText(cmd), func(frame []byte) {
		refused.Store(frame[0] == '-')
		if len(cmd.Args) > 0 && frame[0] == '+' {
			s.note(cmd.Verb, string(cmd.Args[0]), frame)
		}
		answered.Do(func() { s.Box.Answer(func(dst []byte) []byte { return append(dst, frame...) }) })
	})
	if fault == nil {
		answered.Do(func() { fault = errStopped })
	}
	if fault != nil && cmd.Verb == line.Commit {
		return false, errcode.Wrap(errcode.StorageUnknown, fault.Err, fault.What, "the offsets may or may not be stored; join again")
	}
	return refused.Load(), fault
}

// errStopped answers a command in flight, because clients take a command without an answer for unread.
var errStopped = errcode.New(errcode.Timeout, "the connection is closing before the group's coordinator has answered", "check whether the request took effect")

// note remembers the memberships of the client.
func (s *Session) note(v line.Verb, group string, answer []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch v {
	case line.Join:
		s.joined[group], _, _ = strings.Cut(strings.TrimPrefix(string(answer), "+OK "), " ")
	case line.Leave:
		delete(s.joined, group)
	}
}

// ask waits for the answer to a command.
func (s *Session) ask(r *Relay, command []byte, answer func(frame []byte)) *errcode.Error {
	done := make(chan error, 1)
	r.Ask(command, func(frame []byte, err error) {
		if err == nil {
			answer(frame)
		}
		done <- err
	})
	late := time.NewTimer(answerTime)
	defer late.Stop()
	var err error
	select {
	case err = <-done:
	case <-late.C:
		err = errors.New("it does not answer")
		_ = r.nc.Close() // the next answer would belong to this command
	case <-s.Stop:
	}
	if err != nil {
		return Failed(err)
	}
	return nil
}

// Subscription is a queue subscription of the client that is a member of a group.
type Subscription struct {
	session *Session
	sid     string
	started chan struct{} // closed by Start
	start   sync.Once
	out     *outbox.Stream
	lost    func(last bool)
	joined  bool // the other broker has accepted it; used only by the relay's reader
}

// SubscribeRequest describes a queue subscription.
type SubscribeRequest struct {
	Pattern, Queue, SID string
	Existing            []string       // ids of the topics that existed when the client subscribed
	Out                 *outbox.Stream // gets the records
	// Lost is called when no more records come, and last says that the client has got as many as it wanted. It must not
	// block.
	Lost func(last bool)
}

// topicsPerLine is the number of topics in one command about a subscription. Such a line fits into the smallest
// limits.control_line.
const topicsPerLine = 30

// Subscribe makes a queue subscription a member of its group. Before the client's SUB it sends the ids of the existing
// topics, as "SUB existing=<id>,…".
func (s *Session) Subscribe(ctx context.Context, at Target, r SubscribeRequest) (*Subscription, *errcode.Error) {
	to, err := s.open(ctx, at)
	if err != nil {
		return nil, Failed(err)
	}
	sub := &Subscription{session: s, sid: r.SID, out: r.Out, lost: r.Lost, started: make(chan struct{})}
	s.mu.Lock()
	if s.subs != nil { // otherwise the connection has ended, and ask fails
		s.subs[r.SID] = sub
	}
	s.mu.Unlock()
	s.subscribing.Lock()
	defer s.subscribing.Unlock()
	var refusal atomic.Pointer[errcode.Error] // the first; ask returns before the answers if the client has gone
	answered := func(frame []byte) { refusal.CompareAndSwap(nil, refusalIn(frame)) }
	for ids := range slices.Chunk(r.Existing, topicsPerLine) {
		to.Ask(fmt.Appendf(nil, "SUB existing=%s\r\n", strings.Join(ids, ",")), func(frame []byte, err error) {
			if err == nil {
				answered(frame)
			}
		})
	}
	fault := s.ask(to, fmt.Appendf(nil, "SUB %s %s %s\r\n", r.Pattern, r.Queue, r.SID), func(frame []byte) {
		answered(frame)
		sub.joined = refusal.Load() == nil
	})
	if fault == nil {
		fault = refusal.Load()
	}
	if fault != nil {
		s.remove(sub)
		sub.Start() // the answer may have arrived just after the timeout
		return nil, fault
	}
	return sub, nil
}

// refusalIn returns the error in an answer, or nil.
func refusalIn(frame []byte) *errcode.Error {
	code, text, ok := strings.Cut(strings.TrimPrefix(string(frame), "-ERR "), " '")
	if !ok || frame[0] != '-' {
		return nil
	}
	return errcode.New(errcode.Code(code), strings.TrimSuffix(strings.TrimSpace(text), "'"), "")
}

// remove returns false if the subscription has ended before.
func (s *Session) remove(sub *Subscription) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.subs[sub.sid] != sub {
		return false
	}
	delete(s.subs, sub.sid)
	return true
}

// Start lets records pass. Call it, or Leave, when the client has the answer to SUB.
func (u *Subscription) Start() { u.start.Do(func() { close(u.started) }) }

// Leave ends the membership.
func (u *Subscription) Leave() {
	if r := u.end(); r != nil {
		r.Ask([]byte("UNSUB "+u.sid+"\r\n"), func([]byte, error) {})
	}
}

// Stop ends the membership with UNSUB's option seen.
func (u *Subscription) Stop(seen string) {
	if r := u.end(); r != nil && !u.session.askLast(r, "UNSUB "+u.sid+" seen="+seen) {
		_ = r.nc.Close() // the coordinator releases the records when the connection ends
	}
}

// end stops passing records on. It returns the connection, or nil if the membership has ended before.
func (u *Subscription) end() *Relay {
	u.Start()
	s := u.session
	if !s.remove(u) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.relay
}

// lastAnswerTime limits how long the end of a membership waits for the other broker.
const lastAnswerTime = 2 * time.Second

// askLast sends a command after the client's acknowledgements, and reports whether it has succeeded.
func (s *Session) askLast(r *Relay, command string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), lastAnswerTime)
	defer cancel()
	s.Owner.FlushAcks(ctx, r.to.Broker)
	done := make(chan bool, 1)
	r.Ask([]byte(command+"\r\n"), func(frame []byte, err error) { done <- err == nil && frame[0] == '+' })
	select {
	case ok := <-done:
		return ok
	case <-ctx.Done():
		return false
	}
}

// Record implements Client. It waits while the client has too much to read, and so slows the other broker down.
func (s *Session) Record(sid string, frame []byte) {
	s.mu.Lock()
	sub := s.subs[sid]
	s.mu.Unlock()
	if sub == nil {
		return
	}
	select {
	case <-sub.started:
	case <-s.Stop:
	}
	if !s.Box.WaitFeedRoom(s.Stop) {
		return
	}
	if sub.out.Send(func(dst []byte) []byte { return append(dst, frame...) }) == outbox.QueuedLast {
		sub.Leave()
		sub.lost(true)
	}
}

// Ping implements Client. The client answers when it has received everything before the PING.
func (s *Session) Ping() {
	asked := s.Owner.Ping(func(number int64) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pings = append(s.pings, number)
	})
	if !asked {
		s.signal(pong, 1)
	}
}

// Ponged reports the number of PINGs that the client has answered.
func (s *Session) Ponged(number int64) {
	s.mu.Lock()
	n := 0
	for len(s.pings) > 0 && s.pings[0] <= number {
		s.pings = s.pings[1:]
		n++
	}
	s.mu.Unlock()
	s.signal(pong, n)
}

const pong = "PONG\r\n"

// signal sends a line n times.
func (s *Session) signal(text string, n int) {
	s.mu.Lock()
	r := s.relay
	s.mu.Unlock()
	for ; n > 0 && r != nil; n-- {
		r.Signal(text)
	}
}

// Ended implements Client. The client has to join again; its queue subscriptions and consumers do so by themselves.
func (s *Session) Ended(reason error) {
	s.mu.Lock()
	joined, members, subs := s.joined, s.members, s.subs
	s.relay, s.joined, s.members, s.subs, s.pings = nil, nil, nil, nil, nil
	over := s.over
	s.mu.Unlock()
	if over {
		return
	}
	for group := range joined {
		e := errcode.New(errcode.StaleGeneration, fmt.Sprintf("this connection is not a member any more, "+
			"because the broker that runs the consumer groups has gone: %v", reason), "send JOIN again")
		s.Box.Send(func(dst []byte) []byte { return line.AppendAsyncErr(dst, e, "JOIN "+group) })
	}
	for name, m := range members {
		if m.isJoined { // otherwise Consume returns an error
			m.member.Moved(name)
		}
	}
	for _, sub := range subs {
		if sub.joined { // otherwise Subscribe returns an error
			sub.lost(false)
		}
	}
}

// Close ends the session, because the client's connection has ended. Without byClient, this broker has ended it. The
// records in flight are then not suspected.
func (s *Session) Close(byClient bool) {
	s.mu.Lock()
	r, subscribed := s.relay, len(s.subs)+len(s.members) > 0
	s.over = true
	s.mu.Unlock()
	if r == nil {
		return
	}
	if subscribed && byClient { // its answer follows those to the last commits
		s.askLast(r, "SUB gone=true")
	}
	r.Close()
}

// CommandText returns the line of a command without a payload.
func CommandText(cmd *line.Command) []byte {
	text := append([]byte(cmd.Verb.String()+" "), bytes.Join(cmd.Args, []byte(" "))...)
	return append(text, "\r\n"...)
}
