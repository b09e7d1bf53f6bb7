package service

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// Subscriber is a front end's side of a subscription.
type Subscriber interface {
	live.Subscriber
	Reader
	// JoinQueue is called when a topic matches a queue subscription, whose group reads it. It must not block.
	JoinQueue()
}

// Reader is the part of a Subscriber that gets records from logs.
type Reader interface {
	// Go runs f in the background. ctx ends with the client, which waits for f.
	Go(f func(ctx context.Context))
	// NewFeed returns the receiver for the records of one topic.
	NewFeed(topicID string) Feed
	// Report passes on an error after which the subscription continues.
	Report(*errcode.Error)
	// Refuse passes on an error that a retry cannot cure. It may close the subscription, which otherwise waits for a new
	// topic with the same name.
	Refuse(*errcode.Error)
	// Revoke ends the subscription, because the client has lost the permission for it, or the server has no memory for a
	// new topic. It must not block.
	Revoke(*errcode.Error)
}

// SubscribeOptions limit the live messages of a subscription.
type SubscribeOptions struct {
	NotFrom     live.Publisher // whose messages are left out; may be nil
	RecordsOnly bool           // another broker subscribes for its client, and has the live subscription
}

// Subscription delivers the live messages and the records that match an address. For each topic a feed delivers records
// from the log, until the topic or the subscription ends. Call Match, Open and Start in this order. Afterwards its
// methods are safe for concurrent use.
type Subscription struct {
	client   *Client
	to       Reader // a Subscriber, unless assigned is set
	ask      *request.Sub
	assigned *Assigned // nil: the client has sent ask
	name     string    // the subject in ask
	dialect  Dialect
	liveSub  *live.Sub     // entry in the router of live subjects; nil: it gets no live messages
	topicSub *live.Sub     // entry in watchers.byName; nil: liveSub serves as that, or no topic can match
	mayMatch bool          // a topic can match
	stop     chan struct{} // closed by Close
	draining chan struct{} // closed by Drain: feeds end at the high watermark

	matched []*broker.Topic // from Match to Open
	opened  []*feed         // from Open to Start

	access    uint64     // the changes of the rules before Subscribe
	relayed   bool       // the client's own broker applies changes of the rules
	reviewing sync.Mutex // held while feeds are added or revoked

	mu    sync.Mutex
	feeds map[string]*feed // the newest of each topic, by its name
	bytes int              // that it counts against the budget

	cold coldReads
}

// Subscribe checks a request and returns a subscription that has no effect yet. r must not change afterwards.
func (c *Client) Subscribe(r *request.Sub, o SubscribeOptions, to Subscriber) (*Subscription, *errcode.Error) {
	name := string(r.From.Topic)
	if name == "$SYS.REQ.USER.AUTH" { // its operator would take the server for protected
		return nil, errcode.New(errcode.NotSupported, "the auth callout is not supported, so this service would never be asked",
			"use auth.oidc or an auth plugin; see docs/reference/sso.md")
	}
	s := c.newSubscription(r, to)
	s.dialect = c.dialect
	s.relayed = o.RecordsOnly
	err := s.refusal(c.Authorize)
	never := neverTopic(name, c.svc.opt.LiveSubjects)
	if err == nil && !r.IsBare() {
		err = r.CheckPosition(!never || len(c.broker.Topics().Recorders(name)) > 0)
	}
	if err != nil {
		return nil, err
	}
	s.mayMatch = !never
	entry := live.Options{Pattern: name}
	if s.mayMatch {
		entry.Owner = s
	}
	if r.IsBare() && !o.RecordsOnly && address.ValidSubject(name) {
		entry.QueueGroup = r.Queue
		entry.Subscriber = to
		entry.NotFrom = o.NotFrom
		s.liveSub = live.NewSub(entry)
	} else if s.mayMatch {
		s.topicSub = live.NewSub(entry)
	}
	if err := s.checkRoomForNew(); err != nil {
		return nil, err
	}
	return s, nil
}

func (c *Client) newSubscription(r *request.Sub, to Reader) *Subscription {
	return &Subscription{
		client: c, to: to, ask: r, name: string(r.From.Topic), stop: make(chan struct{}), draining: make(chan struct{}),
		access: c.svc.changes.count.Load(),
	}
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

// Match finds the topics that exist now, and returns their ids. These are read from now on, or from the address's
// position. Topics that appear later are read from their first record.
func (s *Subscription) Match() (topicIDs []string) {
	s.matched = s.matching()
	for _, t := range s.matched {
		topicIDs = append(topicIDs, t.Meta.ID)
	}
	return topicIDs
}

// Open resolves the start positions in the matched topics. Relative positions refer to nowMS. After an error, the
// subscription needs no closing.
func (s *Subscription) Open(ctx context.Context, nowMS int64) *errcode.Error {
	topics := s.matched
	s.matched = nil
	s.count(s.ownBytes())  // Subscribe has checked the room
	if s.ask.Queue != "" { // the group reads them
		return nil
	}
	err := s.openFeeds(ctx, topics, nowMS)
	if err != nil {
		s.Close()
	}
	return err
}

func (s *Subscription) openFeeds(ctx context.Context, topics []*broker.Topic, nowMS int64) *errcode.Error {
	if s.isWhole() { // but it may read subjects of a topic that is not allowed
		for _, t := range topics {
			if err := s.topicRefusal(t, s.client.Authorize); err != nil {
				return err
			}
		}
	}
	for _, t := range topics {
		isWithheld := s.topicRefusal(t, s.client.refusal) != nil
		bytes := s.bytesOfFeed(t)
		if isWithheld {
			bytes = withheldBytes
		}
		if err := s.checkRoom(bytes, false); err != nil {
			return err
		}
		s.count(bytes)
		if isWithheld {
			s.putFeed(s.withheldFeed(t))
			continue
		}
		found, err := s.find(ctx, t, address.Latest, nowMS)
		if !address.HasWildcard(s.name) {
			if err == nil && !s.dialect.Library {
				err = found.Fault()
			}
			if err != nil {
				return err
			}
		}
		f := s.newFeed(t)
		f.bytes = bytes
		f.cursor = found
		f.fault = err
		s.opened = append(s.opened, s.putFeed(f))
	}
	return nil
}

// Start begins the delivery. It calls confirm when no message can be missed any more, before the opened feeds deliver.
func (s *Subscription) Start(confirm func()) {
	svc := s.client.svc
	svc.watchers.add(s)
	if s.liveSub != nil {
		s.filterLive()
		svc.opt.Router.Add(s.liveSub)
	}
	if s.mayMatch {
		for _, t := range s.matching() { // topics created in the meantime
			s.addTopic(t)
		}
	}
	confirm()
	for _, f := range s.opened {
		if f.fault != nil {
			s.to.Refuse(f.fault)
			f.end()
		} else {
			s.start(f, nil)
		}
	}
	s.opened = nil
	if s.relayed {
		return
	}
	svc.watchers.addStarted(s)
	if svc.changes.count.Load() != s.access {
		s.review()
	}
}

// matching returns the topics that the subscription is for and that exist now, by name.
func (s *Subscription) matching() (found []*broker.Topic) {
	b := s.client.broker
	wild := address.HasWildcard(s.name)
	if !s.mayMatch && s.ask.IsBare() {
		return nil
	}
	if !wild {
		if t := b.Topics().Lookup(s.ask.From.Topic); t != nil && s.reads(t) {
			return []*broker.Topic{t}
		}
	}
	if !s.ask.IsBare() {
		found = b.Topics().Recorders(s.name)
	}
	if !wild {
		return found
	}
	for _, t := range b.Topics().Matching(s.name) {
		if !t.IsRecording() && !address.IsLive([]byte(t.Meta.Name), s.client.svc.opt.LiveSubjects) {
			found = append(found, t)
		}
	}
	slices.SortFunc(found, compareNames)
	return found
}

// readsSubjects reports whether the subscription reads those records of a topic whose subject matches its address.
func (s *Subscription) readsSubjects(t *broker.Topic) bool {
	return !s.ask.IsBare() && s.name != t.Meta.Name && t.Records(s.name)
}

// reads reports whether the subscription reads the log of a topic that its address matches. A bare address means a
// topic that records subjects only if it is the topic's name. To NATS libraries, all of its subjects are live.
// A kept copy is read only by its name, which is an ordinary subject to those libraries too.
func (s *Subscription) reads(t *broker.Topic) bool {
	if s.assigned != nil {
		return t.Meta.ID == s.assigned.TopicID && t.Meta.Name == s.name
	}
	if t.Set.IsKept && (s.name != t.Meta.Name || s.dialect.Library && s.ask.IsBare()) {
		return false
	}
	if !t.IsRecording() || s.readsSubjects(t) || !s.ask.IsBare() && s.name == t.Meta.Name {
		return true
	}
	if s.dialect.SubjectsOnly || address.HasWildcard(s.name) {
		return false
	}
	recorder, _ := s.client.broker.Topics().Recorder(s.ask.From.Topic)
	return recorder == nil
}

// Expect starts the feed of a topic now, if the subscription reads it and has not noticed it yet.
func (s *Subscription) Expect(topic string) {
	if s.mayMatch && s.ask.Queue == "" && address.Match(s.name, topic) {
		if t := s.client.broker.Topics().Lookup([]byte(topic)); t != nil {
			s.addTopic(t)
		}
	}
}

// addTopic starts the feed of a new topic at its first record. Repeated calls have no effect.
func (s *Subscription) addTopic(t *broker.Topic) {
	if !s.reads(t) {
		return
	}
	if s.ask.Queue != "" {
		s.to.(Subscriber).JoinQueue()
		return
	}
	s.reviewing.Lock()
	defer s.reviewing.Unlock()
	s.mu.Lock()
	before := s.feeds[t.Meta.Name]
	s.mu.Unlock()
	if before != nil && before.topic.Meta.ID == t.Meta.ID {
		return
	}
	err := s.topicRefusal(t, s.client.refusal)
	if err == nil {
		s.startNew(s.newFeed(t), before)
		return
	}
	if before == nil && !s.grow(withheldBytes) {
		return
	}
	s.putFeed(s.withheldFeed(t))
	if s.isWhole() {
		s.to.Report(err)
	}
}

// startNew makes a feed the newest of its topic and starts it, if there is memory for it. The caller holds reviewing.
func (s *Subscription) startNew(f, previous *feed) {
	if !f.fit() {
		f.end()
		return
	}
	s.start(s.putFeed(f), previous)
}

// putFeed makes a feed the newest of its topic, and returns it. After Start, the caller holds reviewing.
func (s *Subscription) putFeed(f *feed) *feed {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.feeds == nil {
		s.feeds = make(map[string]*feed)
	}
	s.feeds[f.topic.Meta.Name] = f
	return f
}

// Drain stops live messages at once, and delivers the records that were published before the call. If there can be
// some, it first calls published, which waits for the client's own records or returns false. Drain returns when the
// feeds or ctx have ended. Call it at most once, and then Close.
func (s *Subscription) Drain(ctx context.Context, published func() bool) {
	if s.liveSub != nil {
		s.client.svc.opt.Router.Remove(s.liveSub)
	}
	if !s.mayMatch || s.ask.Queue != "" || !published() {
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
		f.wake()
		select {
		case <-f.done:
		case <-ctx.Done():
			return
		}
	}
}

// Go runs f through the subscriber, and returns false instead if the subscription is closed.
func (s *Subscription) Go(f func(ctx context.Context)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isClosed(s.stop) {
		return false
	}
	s.to.Go(f)
	return true
}

// Done returns a channel that Close closes.
func (s *Subscription) Done() <-chan struct{} { return s.stop }

// Close ends the subscription. On return, it starts no more goroutines. Repeated calls have no effect.
func (s *Subscription) Close() {
	s.mu.Lock()
	if isClosed(s.stop) {
		s.mu.Unlock()
		return
	}
	close(s.stop)
	s.countLocked(-s.bytes)
	feeds := slices.Collect(maps.Values(s.feeds))
	s.mu.Unlock()
	for _, f := range feeds {
		f.wake() // it ends
	}
	if s.liveSub != nil {
		s.client.svc.opt.Router.Remove(s.liveSub)
	}
	s.client.svc.watchers.remove(s)
}
