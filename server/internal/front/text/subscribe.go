package conn

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/echo"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
)

// subscriptions are a connection's, by sid.
type subscriptions struct {
	mu     sync.Mutex
	all    map[string]*subscription
	queues []*groups.Consumer // memberships, also of subscriptions that have ended and have records in the outbox
	echo   echo.Filter        // has its own lock
}

// subscription is one SUB. Messages on live subjects reach it through the router. For each topic that matches, a
// goroutine delivers records from the log until the topic, the subscription or the connection ends.
type subscription struct {
	conn       *conn
	sid        []byte
	addr       address.Address // its slices are the subscription's own
	addrText   string          // the address in the SUB
	name       string          // its subject
	queueGroup string
	queue      *queueMember  // nil: no queue group
	liveSub    *live.Sub     // entry in the router for live subjects; nil: the address means a topic
	topicSub   *live.Sub     // entry in the router that reports new topics; nil: no topic can match
	stop       chan struct{} // closed by end
	draining   chan struct{} // closed by drain: feeds end at the high watermark

	mu    sync.Mutex
	feeds map[string]*feed // the newest of each topic, by its name
	over  bool             // no feed is started any more

	out outbox.Stream
	f   framer // its buffers are used with the outbox locked
}

// handleSub starts a subscription. Topics that exist are read from now on, or from the address's position; those that
// appear later, from their first record.
func (c *conn) handleSub(cmd *line.Command) {
	if c.opt.relay && len(cmd.Args) == 1 {
		c.noteRelayed(cmd)
		return
	}
	sub, err := c.newSubscription(cmd)
	switch {
	case err != nil && c.opt.nats && len(cmd.Args) > 0 && !address.ValidSubject(cmd.Args[0]):
		c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.InvalidSubject) })
		return
	case err != nil:
		c.fail(cmd, err)
		return
	}
	known, count := c.subs.find(sub.sid)
	if known != nil && !known.out.Ended() { // as in NATS, the first one stays
		c.ok()
		return
	}
	if limit := c.srv.tuned.Load().Subscriptions; limit > 0 && count >= limit {
		c.refuseSub(cmd, limit)
		return
	}
	if err := c.subscribe(sub); err != nil {
		c.fail(cmd, err)
	}
}

func (c *conn) refuseSub(cmd *line.Command, limit int) {
	if c.opt.nats {
		c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.MaxSubscriptions) })
		return
	}
	c.fail(cmd, errcode.New(errcode.LimitExceeded, fmt.Sprintf("the connection has %d subscriptions", limit),
		"end one with UNSUB, or raise limits.subscriptions"))
}

// subscribe registers a subscription and starts its feeds.
func (c *conn) subscribe(sub *subscription) *errcode.Error {
	topics := sub.matching()
	// "From now" is after everything this connection published before.
	if len(topics) > 0 && !c.box.WaitAnswered(c.stop) {
		return nil
	}
	joined := sub.queue != nil && len(topics) > 0
	if joined {
		if !c.opt.relay {
			sub.queue.noteExisting(topics)
		}
		if !c.opt.nats {
			c.srv.opt.Groups.AwaitLeader(c.ctx)
		}
		if err := sub.queue.join(); err != nil {
			if !c.opt.nats || !err.Code.Retriable() {
				return err
			}
			joined = false // a NATS library's subscription waits until the trouble has passed
		}
		topics = nil // the group reads them
	}
	feeds := make([]*feed, len(topics))
	faults := make([]*errcode.Error, len(topics))
	for i, t := range topics {
		found, err := topiccursor.Find(c.ctx, t, sub.begin(t, address.Latest, c.pub.now))
		if !address.HasWildcard(sub.addr.Topic) {
			if err == nil && !c.opt.nats { // a NATS library's subscription waits until the trouble has passed
				err = found.Fault()
			}
			if err != nil {
				return err
			}
		}
		faults[i], feeds[i] = err, sub.newFeed(t)
		feeds[i].cursor = found
		sub.feeds[t.Meta.Name] = feeds[i]
	}
	c.subs.put(sub)
	if sub.topicSub != nil {
		c.srv.topicSubs.Add(sub.topicSub)
		for _, t := range sub.matching() { // topics created in the meantime
			sub.addTopic(t)
		}
	}
	if sub.liveSub != nil && !c.opt.relay { // the client's own broker has the live subscription
		c.srv.live.Add(sub.liveSub)
	}
	c.ok()
	for i, f := range feeds {
		if faults[i] != nil {
			sub.refuse(faults[i])
			sub.endFeed(f)
			continue
		}
		sub.start(f, nil)
	}
	if joined {
		sub.queue.start()
	}
	return nil
}

func (c *conn) newSubscription(cmd *line.Command) (*subscription, *errcode.Error) {
	n := len(cmd.Args)
	if n != 2 && n != 3 {
		return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("SUB has %d arguments", n), "use "+line.Sub.Usage())
	}
	field := append([]byte(nil), cmd.Args[0]...) // the subscription outlives the command
	addr, err := parseRead(field, c.opt.literal)
	if err != nil {
		return nil, err
	}
	s := &subscription{
		conn: c, sid: append([]byte(nil), cmd.Args[n-1]...), addr: addr, addrText: string(field), name: string(addr.Topic),
		stop: make(chan struct{}), draining: make(chan struct{}), feeds: make(map[string]*feed),
	}
	s.out, s.f = c.box.NewStream(s), framer{opt: c.opt, sid: s.sid}
	if n == 3 {
		s.queueGroup = string(cmd.Args[1])
		s.queue = &queueMember{sub: s}
		if c.opt.relay {
			s.queue.existing, c.groups.relayed = c.groups.relayed, nil
		}
		s.out.Track(s.queue.progress)
	}
	bare := addr.Partition == partition.None && addr.Position.Kind == address.None
	never := neverTopic(s.name, c.srv.opt.Live)
	recorded := !bare && len(c.broker().Recorders(s.name)) > 0
	switch {
	case !address.ValidSubject(s.name):
		return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is no subject", clip(addr.Topic)), "join tokens with single dots; > stands last")
	case never && !bare && !recorded:
		return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither partitions nor positions", clip(addr.Topic)),
			"subscribe to the bare subject, or to a topic")
	case !bare && s.queueGroup != "":
		return nil, errcode.New(errcode.NotSupported, fmt.Sprintf("group %s cannot begin at %s: a group reads whole topics, from its own position", clip([]byte(s.queueGroup)), clip(field)),
			"name the bare topic; GROUP SEEK moves the position")
	}
	if !never {
		s.topicSub = live.NewSub(live.Options{Pattern: s.name, Subscriber: s})
	}
	if bare {
		o := live.Options{Pattern: s.name, QueueGroup: s.queueGroup, Subscriber: s}
		if !c.opt.echo {
			o.NotFrom = &c.live.livePublisher
		}
		s.liveSub = live.NewSub(o)
	}
	return s, nil
}

// neverTopic reports whether no topic can match pattern, either because of a token that topic names cannot contain or
// because live subjects cover the whole pattern. If in doubt it returns false.
func neverTopic(pattern string, patterns []string) bool {
	if !address.HasWildcard(pattern) {
		return address.IsLive([]byte(pattern), patterns)
	}
	tokens := strings.Split(pattern, ".")
	for i, token := range tokens {
		if token != "*" && token != ">" && (address.ValidTopic("x"+token) != nil || i == 0 && address.ValidTopic(token+".x") != nil) {
			return true
		}
	}
	for _, p := range patterns {
		// A pattern that matches the text of another pattern matches all its subjects, unless its "*" matched a final
		// ">".
		if address.Match(p, pattern) && (tokens[len(tokens)-1] != ">" || strings.HasSuffix(p, ">")) {
			return true
		}
	}
	return false
}

// matching returns the topics that the subscription is for and that exist now, by name.
func (s *subscription) matching() []*broker.Topic {
	if s.topicSub == nil && s.liveSub != nil {
		return nil
	}
	if !address.HasWildcard(s.name) {
		if t := s.conn.broker().Lookup(s.addr.Topic); t != nil && s.reads(t) {
			return []*broker.Topic{t}
		}
	}
	var found []*broker.Topic
	if s.liveSub == nil {
		found = s.conn.broker().Recorders(s.name)
	}
	if !address.HasWildcard(s.name) {
		return found
	}
	for _, t := range s.conn.broker().Topics() {
		if name := []byte(t.Meta.Name); !t.IsRecording() && address.Match(s.name, name) && !address.IsLive(name, s.conn.srv.opt.Live) {
			found = append(found, t)
		}
	}
	slices.SortFunc(found, func(a, b *broker.Topic) int { return strings.Compare(a.Meta.Name, b.Meta.Name) })
	return found
}

// readsSubjects reports whether the subscription reads those records of a topic whose subject matches its address.
func (s *subscription) readsSubjects(t *broker.Topic) bool {
	return s.liveSub == nil && s.name != t.Meta.Name && t.Records(s.name)
}

// reads reports whether the subscription reads the log of a topic that its address matches. A bare address means a
// topic that records subjects only if it is the topic's name. To NATS libraries, all of its subjects are live.
func (s *subscription) reads(t *broker.Topic) bool {
	if !t.IsRecording() || s.readsSubjects(t) || s.liveSub == nil && s.name == t.Meta.Name {
		return true
	}
	if s.f.opt.literal || address.HasWildcard(s.name) {
		return false
	}
	recorder, _ := s.conn.broker().Recorder(s.addr.Topic)
	return recorder == nil
}

// find returns the subscription with this sid, or nil, and the number of subscriptions.
func (l *subscriptions) find(sid []byte) (*subscription, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all[string(sid)], len(l.all)
}

func (l *subscriptions) put(s *subscription) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = make(map[string]*subscription)
	}
	l.all[string(s.sid)] = s
}

// receiverOf returns the sid of a subscription that would receive a message on reply, or nil.
func (l *subscriptions) receiverOf(reply []byte) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.all {
		if s.liveSub != nil && s.queueGroup == "" && address.Match(s.name, reply) {
			return s.sid
		}
	}
	return nil
}

func (l *subscriptions) endAll() {
	l.mu.Lock()
	all := make([]*subscription, 0, len(l.all))
	for _, s := range l.all {
		all = append(all, s)
	}
	l.mu.Unlock()
	for _, s := range all {
		s.end()
	}
}

// addTopic starts the feeds of a topic before the connection publishes to it, because they must know which records are
// its own.
func (l *subscriptions) addTopic(t *broker.Topic) {
	l.mu.Lock()
	var want []*subscription
	for _, s := range l.all {
		if s.topicSub != nil && s.queueGroup == "" && address.Match(s.name, []byte(t.Meta.Name)) {
			want = append(want, s)
		}
	}
	l.mu.Unlock()
	for _, s := range want {
		s.addTopic(t)
	}
}

// handleUnsub ends a subscription, at once or after max records in all. A subscription that reads from a position ends
// immediately; others first deliver what was published before. Nothing is delivered after the answer.
func (c *conn) handleUnsub(cmd *line.Command) {
	if n := len(cmd.Args); n < 1 || n > 2 {
		c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("UNSUB has %d arguments", n), "use "+line.Unsub.Usage()))
		return
	}
	limit := 0
	sub, _ := c.subs.find(cmd.Args[0])
	if seen, ok := bytes.CutPrefix(cmd.Args[len(cmd.Args)-1], []byte("seen=")); ok && len(cmd.Args) == 2 {
		if sub != nil && sub.queue != nil {
			if err := sub.queue.stop(seen); err != nil {
				c.fail(cmd, err)
				return
			}
		}
	} else if len(cmd.Args) == 2 {
		n, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
		if err != nil {
			c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("max %q is not a number", clip(cmd.Args[1])), "use "+line.Unsub.Usage()))
			return
		}
		limit = int(n)
	}
	if sub != nil {
		over := sub.out.Limit(limit)
		if over && limit == 0 && sub.addr.Position.Kind == address.None {
			sub.drain()
		}
		if over {
			sub.end()
		}
	}
	c.ok()
}

// drain delivers the records that were published before the call, also by this connection, and returns when the feeds
// or the connection have ended. Live messages stop at once. The connection's reader calls it, so the answer to the
// client's next request comes after the records. A NATS library relies on that when it drains a subscription with PING.
func (s *subscription) drain() {
	if s.liveSub != nil {
		s.conn.srv.live.Remove(s.liveSub)
	}
	if s.topicSub == nil || s.queueGroup != "" || !s.conn.box.WaitAnswered(s.conn.stop) {
		return
	}
	for _, t := range s.matching() { // a topic that was just created may have no feed yet
		s.addTopic(t)
	}
	s.mu.Lock()
	feeds := slices.Collect(maps.Values(s.feeds))
	s.mu.Unlock()
	close(s.draining)
	for _, f := range feeds {
		s.resume(f)
		select {
		case <-f.done:
		case <-s.conn.stop:
			return
		}
	}
}

// end stops the subscription and reports whether it was open. On return no feed is started any more.
func (s *subscription) end() bool {
	s.mu.Lock()
	s.over = true
	s.mu.Unlock()
	open := s.out.End()
	if open {
		s.unregister()
	}
	return open
}

// unregister removes an ended subscription from all registries. Call it once.
func (s *subscription) unregister() {
	close(s.stop)
	s.mu.Lock()
	s.over = true
	feeds := slices.Collect(maps.Values(s.feeds))
	s.mu.Unlock()
	for _, f := range feeds {
		s.resume(f) // it ends
	}
	if s.queue != nil {
		s.queue.leave()
	}
	if s.liveSub != nil {
		s.conn.srv.live.Remove(s.liveSub)
	}
	if s.topicSub != nil {
		s.conn.srv.topicSubs.Remove(s.topicSub)
	}
	l := &s.conn.subs
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all[string(s.sid)] == s {
		delete(l.all, string(s.sid))
	}
}

// addTopic starts the feed of a new topic at its first record. Repeated calls have no effect. A queue subscription
// joins its group instead, which reads the topic.
func (s *subscription) addTopic(t *broker.Topic) {
	if !s.reads(t) {
		return
	}
	if s.queue != nil {
		s.queue.joinLater()
		return
	}
	s.mu.Lock()
	before := s.feeds[t.Meta.Name]
	if before != nil && before.topic.Meta.ID == t.Meta.ID {
		s.mu.Unlock()
		return
	}
	f := s.newFeed(t)
	s.feeds[t.Meta.Name] = f
	s.mu.Unlock()
	s.start(f, before)
}

// reportAsync reports an error that does not end the subscription. NATS libraries do not get it, because some of them
// end a subscription on any error that names it.
func (s *subscription) reportAsync(e *errcode.Error) {
	if s.f.opt.nats {
		s.conn.log.Warn("temporary error in a subscription of a NATS client; it continues", "subject", s.addrText, "err", e)
		return
	}
	s.conn.box.Send(func(dst []byte) []byte { return line.AppendAsyncErr(dst, e, "SUB "+s.addrText) })
}

// refuse reports an error that a retry cannot cure. The subscription then waits for a new topic with the same name. For
// NATS libraries it ends, because the library ends it on its side too.
func (s *subscription) refuse(e *errcode.Error) {
	if !s.f.opt.nats {
		s.reportAsync(e)
		return
	}
	if s.end() {
		text := natslib.SubscriptionEnded(s.addrText, s.queueGroup, e)
		s.conn.box.Send(func(dst []byte) []byte { return line.AppendNATSErr(dst, text) })
	}
}
