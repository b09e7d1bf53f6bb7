package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// ownedTime limits the search for owned work, because an outage must not delay the removal of a user for long.
const ownedTime = 2 * time.Second

func (a userAdmin) listOwned(ctx context.Context, r request.ListOwned) (none answer.Ownership, err *errcode.Error) {
	if r.User != "" {
		_, err = a.visibleUser(a.svc.users.Load(), r.User)
	}
	if err == nil { // also for the user's own work, because the answer names every stream that could not be checked
		err = a.Authorize(Describe, Cluster())
	}
	if err != nil {
		return none, err
	}
	return a.svc.findOwned(ctx, r.User), nil
}

// ownedSearch collects the work of one user, or the work of all users that has stopped.
type ownedSearch struct {
	svc   *Service
	users *access.Set
	user  string // empty: the search is for stopped work
	found answer.Ownership
}

// findOwned answers request.ListOwned for the whole cluster.
func (s *Service) findOwned(ctx context.Context, user string) answer.Ownership {
	o := ownedSearch{svc: s, users: s.users.Load(), user: user}
	if o.users.IsEmpty() {
		return o.found
	}
	ctx, cancel := context.WithTimeout(ctx, ownedTime)
	defer cancel()
	if err := o.addGroups(ctx); err != nil {
		o.found.Unchecked = append(o.found.Unchecked, "push deliveries and dead letters: "+metadataError(err).What)
	}
	for _, t := range s.opt.Broker.Topics().All() {
		if isInactive := t.Set.Mirror != "" || t.Set.Stream.Config.Sealed || t.IsAttached(); isInactive && user == "" {
			continue
		}
		o.addFlows(t)
		if err := o.addSchedules(ctx, t); err != nil {
			o.found.Unchecked = append(o.found.Unchecked, fmt.Sprintf("the schedules of stream %s: %s", t.Meta.Name, err.What))
		}
	}
	slices.SortFunc(o.found.Owned, func(a, b answer.OwnedWork) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Owner, b.Owner))
	})
	o.found.Owned = slices.Compact(o.found.Owned)
	return o.found
}

// add keeps work that the search is for. refusal is nil if the owner has the rights, or if the work itself reports that it
// lacks them.
func (o *ownedSearch) add(w answer.OwnedWork, reference string, refusal *errcode.Error) {
	w.Owner = o.svc.ActingUser(reference)
	if o.users.User(w.Owner) == nil {
		w.Error = fmt.Sprintf("the owner %.80q is not a user", w.Owner)
	} else if refusal != nil {
		w.Error = refusal.What
	}
	if w.Owner == o.user || o.user == "" && w.Error != "" {
		o.found.Owned = append(o.found.Owned, w)
	}
}

func (o *ownedSearch) addFlows(t *broker.Topic) {
	stream := &t.Set.Stream
	add := func(kind string, refusal *errcode.Error) {
		repair := "create or update the stream with the same configuration, as a user who may alter it and has the permissions; " +
			"for example: nats stream edit " + errcode.Quote(t.Meta.Name) + " --description TEXT"
		o.add(answer.OwnedWork{Kind: kind, Name: t.Meta.Name, Repair: repair}, stream.Owner, refusal)
	}
	if stream.HasSources() {
		add(answer.WorkSources, nil)
	}
	if t.Transform != nil {
		add(answer.WorkTransform, o.svc.transformRefusal(t))
	}
	if stream.Config.Republish.Destination != "" {
		add(answer.WorkRepublishing, nil)
	}
	for _, f := range t.Meta.Bridging.Flows {
		if f.Owner != "" && o.user != "" { // the server cannot see whether such a bridge should still run
			repair := "run the bridge as another user, who does not inherit the positions; see docs/reference/bridges.md"
			o.add(answer.OwnedWork{Kind: answer.WorkBridge, Name: t.Meta.Name, Repair: repair}, f.Owner, nil)
		}
	}
}

// addSchedules adds one entry for each author. A search for stopped work reads only the first part of the list, because
// doctor runs often, and the leader reports each schedule that is due and stuck.
func (o *ownedSearch) addSchedules(ctx context.Context, t *broker.Topic) *errcode.Error {
	if !t.Set.Stream.Config.Schedules {
		return nil
	}
	w := answer.OwnedWork{
		Kind: answer.WorkSchedules, Name: t.Meta.Name, Repair: "publish them again as another user, or cancel them; see trunkline schedule ls " +
			errcode.Quote(t.Meta.Name),
	}
	seen := make(map[string]bool)
	before := len(o.found.Owned)
	for from := record.Offset(0); ctx.Err() == nil; {
		reply, err := askSchedules(ctx, t, commitlog.Question{Action: commitlog.AskSchedules, Offsets: []record.Offset{from}})
		if err != nil || reply.Schedules == nil {
			return err
		}
		for _, s := range reply.Schedules.Schedules {
			if !seen[s.Author] {
				seen[s.Author] = true
				o.add(w, s.Author, nil)
			}
		}
		from = reply.Schedules.Next
		if from == 0 || o.user == "" || len(o.found.Owned) > before {
			return nil
		}
	}
	return errcode.From(ctx.Err(), errcode.Timeout)
}

// addGroups reads the metadata store, so that it needs no coordinator.
func (o *ownedSearch) addGroups(ctx context.Context) error {
	store, err := o.svc.opt.Broker.Metadata(ctx)
	if err != nil {
		return err
	}
	all, err := catalog.Groups(ctx, store)
	links := o.svc.opt.Broker.Links().Current().Links
	for i := range all {
		link, isCopied := links[all[i].Mirror]
		if isInactive := isCopied && link.Role.Follows(); !isInactive || o.user != "" {
			o.addGroup(&all[i])
		}
	}
	return err
}

func (o *ownedSearch) addGroup(g *catalog.Group) {
	name := group.Display(g.Name)
	if letters := g.Settings[deadLetterKey]; letters != "" {
		w := answer.OwnedWork{Kind: answer.WorkDeadLetters, Name: name,
			Repair: "trunkline group alter " + errcode.Quote(name) + " --set " + errcode.Quote("dead_letter="+letters)}
		o.add(w, g.Owner, nil)
	}
	consumer := entry.ParseConsumer(g.Consumer)
	if consumer.Config.DeliverSubject == "" {
		return
	}
	topic, _, _ := strings.Cut(g.Name, ":")
	repair := "create the consumer again with the same configuration, as a user who may alter it and has the permissions; it keeps its position"
	refusal := o.svc.DeliveryRefusal(o.svc.ActingUser(consumer.Owner), topic, Group(g.Name), consumer.Config.DeliverSubject)
	o.add(answer.OwnedWork{Kind: answer.WorkPush, Name: name, Repair: repair}, consumer.Owner, refusal)
}

// DeliveryRefusal returns an error if a user may not have the messages of a consumer sent to a subject.
func (s *Service) DeliveryRefusal(user, topic string, consumer Resource, subject string) *errcode.Error {
	return cmp.Or(s.Refusal(user, Consume, Topic(topic), consumer), s.Refusal(user, Produce, Topic(subject)))
}
