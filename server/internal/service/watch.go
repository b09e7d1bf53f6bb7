package service

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// watchers are the subscriptions that new topics may match.
type watchers struct {
	byName *live.Router // finds them by the name of a topic, unless the router of live subjects does

	mu         sync.Mutex
	positioned map[*Subscription]struct{}  // with a partition or a position: they also read recorded subjects; or with an empty token
	started    access.Index[*Subscription] // all, for changes of the rules
}

func (w *watchers) add(s *Subscription) {
	if s.topicSub != nil {
		w.byName.Add(s.topicSub)
	}
	if !s.ask.IsBare() || !address.ValidSubject(s.name) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.positioned[s] = struct{}{}
	}
}

func (w *watchers) remove(s *Subscription) {
	if s.topicSub != nil {
		w.byName.Remove(s.topicSub)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.positioned, s)
	w.started.Remove(s.client.login(), s)
}

// addStarted makes affected return a subscription, unless it is closed.
func (w *watchers) addStarted(s *Subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !isClosed(s.stop) {
		w.started.Add(s.client.login(), s)
	}
}

func (w *watchers) affected(change access.Change, anonymous string) []*Subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.started.Affected(change, anonymous)
}

// reportSubjects starts feeds of a new topic for the subscriptions that read some of its subjects, or have its name
// with an empty token, which byName does not find.
func (w *watchers) reportSubjects(t *broker.Topic) {
	w.mu.Lock()
	all := slices.Collect(maps.Keys(w.positioned))
	w.mu.Unlock()
	for _, s := range all {
		if s.readsSubjects(t) || s.name == t.Meta.Name && !address.ValidSubject(s.name) {
			s.addTopic(t)
		}
	}
}

// watchTopics reports new topics to waiting subscriptions until ctx ends. A topic that was deleted and created again
// counts as new.
func (s *Service) watchTopics(ctx context.Context) {
	known := map[string]string{} // topic ids by name
	recordings := recordings{svc: s, subjects: map[string][]string{}}
	look := func(t *broker.Topic) {
		name := []byte(t.Meta.Name)
		if known[t.Meta.Name] == t.Meta.ID || t.Set.IsKept {
			return
		}
		known[t.Meta.Name] = t.Meta.ID
		if t.IsRecording() || !address.ValidSubject(name) {
			s.watchers.reportSubjects(t)
		}
		if !address.IsLive(name, s.opt.LiveSubjects) {
			for _, owner := range append(s.watchers.byName.Owners(name), s.opt.Router.Owners(name)...) {
				owner.(*Subscription).addTopic(t)
			}
		}
	}
	for seen, first := uint64(0), true; ; first = false {
		names, next, changed, ok := s.opt.Broker.Topics().Changed(seen)
		recordings.update(names, first || !ok)
		if first || !ok {
			before := known
			known = make(map[string]string, len(before))
			for _, t := range s.opt.Broker.Topics().All() {
				if id := before[t.Meta.Name]; id == t.Meta.ID {
					known[t.Meta.Name] = id
				}
				look(t)
			}
		}
		for _, name := range names {
			if t := s.opt.Broker.Topics().Lookup([]byte(name)); t != nil {
				look(t)
			} else {
				delete(known, name)
			}
		}
		seen = next
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
