package service

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// This file applies changed rules to the handles that exist. A handle is registered first and checked again afterwards,
// so that it cannot miss a change. Routes notice a change themselves.

// accessChanges reports calls of SetAccess.
type accessChanges struct {
	count atomic.Uint64

	mu   sync.Mutex
	next map[string]chan struct{} // by user, or anyUser: closed by the next call that concerns it
}

const anyUser = ""

func (a *accessChanges) report(change access.Change) {
	a.count.Add(1)
	a.mu.Lock()
	defer a.mu.Unlock()
	names := append([]string{anyUser}, change.Users...)
	if change.Everybody {
		names = slices.Collect(maps.Keys(a.next))
	}
	for _, name := range names {
		if next := a.next[name]; next != nil {
			close(next)
			delete(a.next, name)
		}
	}
}

// AccessChanged returns a channel that is closed when the users or rules have changed.
func (s *Service) AccessChanged() <-chan struct{} { return s.accessChangedFor(anyUser) }

// accessChangedFor returns a channel that is closed when the rights of a user may have changed.
func (s *Service) accessChangedFor(user string) <-chan struct{} {
	s.changes.mu.Lock()
	defer s.changes.mu.Unlock()
	if s.users.Load().User(user) == nil { // a channel of its own would never be removed
		user = anyUser
	}
	if s.changes.next[user] == nil {
		s.changes.next[user] = make(chan struct{})
	}
	return s.changes.next[user]
}

// SetAccess applies changed users and rules, also to the subscriptions, waiting fetches and memberships that they concern.
func (s *Service) SetAccess(users *access.Set, change access.Change) {
	s.users.Store(users)
	s.review(change)
}

// review applies the present rules to the handles of the users that a change concerns.
func (s *Service) review(change access.Change) {
	s.changes.report(change)
	for _, sub := range s.watchers.affected(change, s.gate.Anonymous()) {
		sub.review()
	}
	if s.opt.Groups != nil && !change.OnlyAdds {
		for _, coordPartition := range s.opt.Groups.Partitions() {
			coordPartition.Current().Expel(func(user, name string, isQueue bool) bool {
				return s.Refusal(s.ActingUser(user), Consume, memberNeeds(name, isQueue)...) != nil
			})
		}
	}
}

// recordings notices the topics that record other subjects than before, because deny rules may then apply to them.
type recordings struct {
	svc      *Service
	subjects map[string][]string // the recorded subjects of each topic, by its name
	altered  uint64              // the number of alterations that update has seen
}

// update checks the altered topics, and those that were created or deleted. With isAnyChanged, it checks all topics.
func (r *recordings) update(createdOrDeleted []string, isAnyChanged bool) {
	table := r.svc.opt.Broker.Topics()
	altered, next, ok := table.Altered(r.altered)
	r.altered = next
	names := slices.Concat(createdOrDeleted, altered)
	if isAnyChanged || !ok {
		clear(r.subjects)
		for _, t := range table.All() {
			names = append(names, t.Meta.Name)
		}
	}
	var changed []string
	for _, name := range names {
		var subjects []string
		if t := table.Lookup([]byte(name)); t != nil {
			subjects = t.RecordedSubjects()
		}
		switch {
		case subjects == nil:
			delete(r.subjects, name)
		case !slices.Equal(subjects, r.subjects[name]):
			r.subjects[name] = subjects
			changed = append(changed, subjects...)
		}
	}
	if len(changed) == 0 {
		return
	}
	if denied := r.svc.users.Load().DeniedAny(changed); len(denied) > 0 {
		r.svc.review(access.Change{Users: denied})
	}
}

// refusal returns the error for a subscription that may receive nothing. A group reads for all its members, so a queue
// subscription needs every name that its pattern matches.
func (s *Subscription) refusal(check func(Action, ...Resource) *errcode.Error) *errcode.Error {
	switch c := s.client; {
	case s.ask.Queue != "" && !access.IsInbox(s.name): // the subscribers of a push consumer may share an inbox
		return check(Consume, groupAndTopics(group.QueueName(s.name, s.ask.Queue))...)
	case strings.HasPrefix(s.name, access.SystemRequestPrefix): // it takes these requests from the server
	case address.HasWildcard(s.name) && c.svc.users.Load().ConsumesSome(c.User(), s.name):
		return nil
	}
	return check(Consume, Topic(s.name))
}

// isWhole reports whether the client may consume every name that the subscription's pattern matches.
func (s *Subscription) isWhole() bool { return s.client.May(Consume, Topic(s.name)) }

// topicRefusal returns the error for a subscription that may not read a topic.
func (s *Subscription) topicRefusal(t *broker.Topic, check func(Action, ...Resource) *errcode.Error) *errcode.Error {
	if !s.readsSubjects(t) {
		return check(Consume, Topic(t.Meta.Name))
	}
	return s.client.conceal(check(Consume, Topic(s.name), Topic(t.Meta.Name)), Consume, s.name, t)
}

// filterLive makes the router leave out the subjects that the client may not consume. Publishers cache the results.
func (s *Subscription) filterLive() {
	if s.liveSub == nil {
		return
	}
	c := s.client
	var filter live.Filter
	isAdmin := c.svc.users.Load().IsAdmin(c.User())
	switch first, _, _ := strings.Cut(s.name, "."); {
	case address.HasWildcard(first): // its client expects no message of the server when a publish creates a topic
		filter = func(subject []byte) bool {
			return !access.IsChangeAdvisory(subject) && (isAdmin || !access.IsReserved(subject) && c.mayReceive(subject))
		}
	case isAdmin:
	case first == "$JS" || first == "$SYS" || !s.isWhole(): // advisories have rules of their own
		filter = c.mayReceive
	}
	c.svc.opt.Router.SetFilter(s.liveSub, filter)
}

// review applies the present rules to a subscription that has started.
func (s *Subscription) review() {
	if err := s.refusal(s.client.refusal); err != nil {
		s.to.Revoke(err)
		return
	}
	s.reviewing.Lock()
	defer s.reviewing.Unlock()
	s.filterLive()
	s.mu.Lock()
	feeds := slices.Collect(maps.Values(s.feeds))
	s.mu.Unlock()
	for _, f := range feeds {
		switch err := s.topicRefusal(f.topic, s.client.refusal); {
		case isClosed(f.topic.Gone()):
		case err != nil && !isClosed(f.revoked):
			close(f.revoked)
			f.to.Stop()
			f.wake()
			s.to.Report(err)
		case err == nil && isClosed(f.revoked):
			next := s.newFeed(f.topic.Current())
			next.granted = true
			s.startNew(next, f)
		}
	}
}

// withheldFeed returns a feed that delivers nothing. It stands for a topic until the client may consume it.
func (s *Subscription) withheldFeed(t *broker.Topic) *feed {
	closed := make(chan struct{})
	close(closed)
	return &feed{of: s, topic: t, done: closed, revoked: closed}
}

// review ends the parts of a fetch whose topic the client may not consume any more. They report no offsets.
func (f *Fetch) review() {
	count := f.client.svc.changes.count.Load()
	if count == f.access {
		return
	}
	f.access = count
	for _, p := range f.session.parts {
		if p.Topic == "" { // its id is unknown
			continue
		}
		if err := f.client.readRefusal(Consume, p.Topic); err != nil {
			p.result = result{Bounds: unknownBounds}
			p.reading = reading{}
			p.fail(err)
			f.session.visit(p)
		}
	}
	f.Parts = f.session.withChanged()
}
