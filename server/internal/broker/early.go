package broker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// wantedReplicas returns the replicas of a topic that names none, in a cluster with enough brokers.
func wantedReplicas(defaults setting.Preset) int { return cmp.Or(defaults.Replicas(), replicasDefault) }

// possibleReplicas returns the part of wantedReplicas that a topic gets if so many brokers can store it.
func possibleReplicas(defaults setting.Preset, brokers int) int {
	return cmp.Or(min(defaults.Replicas(), brokers), DefaultReplicas(brokers))
}

// noteChosenReplicas keeps the number of replicas from rising by itself, if it is among the given settings.
func noteChosenReplicas(m *catalog.Topic, set *setting.Topic, given []string) {
	if slices.Contains(given, "replicas") {
		m.Early = false
		m.Pinned = set.Replicas == 1
	}
}

const (
	// earlyRoundTime limits one call of EarlyTopics.Replicate, which delays the other work of the controller.
	earlyRoundTime = 2 * time.Second
	// earlyRetryPause is the time after which a topic that could not gain replicas is tried again.
	earlyRetryPause = 10 * time.Second
)

// EarlyTopics raises the replicas of the topics that are catalog.Topic.Early. The balancer then plans their moves. It
// belongs to one goroutine.
type EarlyTopics struct {
	topics      *Table
	provisioner *provisioner
	creation    func() Creation
	alter       func(ctx context.Context, lookup func([]byte) *Topic, name string, a Alteration) error
	log         *slog.Logger

	reviewed earlyInputs // at the last complete round
	retry    time.Time   // zero: that round has left no topic
}

// earlyInputs decide which topics can gain replicas.
type earlyInputs struct {
	topics   uint64 // Table.Version
	replicas int
}

// EarlyTopics returns a new EarlyTopics.
func (b *Broker) EarlyTopics() *EarlyTopics {
	return &EarlyTopics{topics: b.topics, provisioner: b.provisioner, creation: b.Creation, alter: b.alter, log: b.log}
}

// Replicate gives topics the replicas that they would get if they were created now. It waits for the end of an upgrade,
// so that no records are moved while brokers restart.
func (e *EarlyTopics) Replicate(ctx context.Context, state ClusterState) (failure error) {
	defaults := e.creation().Defaults
	now := earlyInputs{e.topics.Version(), possibleReplicas(defaults, countStaying(state.Members))}
	isCurrent := now == e.reviewed && (e.retry.IsZero() || time.Now().Before(e.retry))
	if isCurrent || now.replicas == 1 || state.Level < Level || state.Forming != nil {
		return nil
	}
	began := time.Now()
	hasGrown := false
	var retry time.Time
	byStore := make(map[string]int)
	for _, t := range e.topics.All() {
		if !t.Meta.Early || t.Set.Replicas >= now.replicas || t.Set.IsFenced {
			continue
		}
		if hasGrown && time.Since(began) > earlyRoundTime {
			return failure
		}
		retry = began.Add(earlyRetryPause)
		store := t.Meta.Store()
		if byStore[store] == 0 {
			brokers, err := e.countBrokers(ctx, store)
			failure = cmp.Or(failure, err)
			byStore[store] = possibleReplicas(defaults, brokers)
		}
		if byStore[store] > t.Set.Replicas {
			err := e.raise(ctx, t, byStore[store], defaults)
			failure = cmp.Or(failure, err)
			hasGrown = hasGrown || err == nil
		}
	}
	e.reviewed = now
	e.retry = retry
	return failure
}

// countBrokers returns how many brokers can have a replica of a partition in a store.
func (e *EarlyTopics) countBrokers(ctx context.Context, name string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	store, err := e.provisioner.metadata.connect(ctx)
	if err != nil {
		return 0, err
	}
	d, err := e.provisioner.plugins.describeStore(ctx, name)
	if err != nil {
		return 0, err
	}
	most, _, err := e.provisioner.replicasMax(ctx, store, d)
	return most, err
}

func (e *EarlyTopics) raise(ctx context.Context, t *Topic, replicas int, defaults setting.Preset) error {
	var a Alteration
	a.Settings = func(set *setting.Topic) *errcode.Error {
		if !t.Current().Meta.Early { // a client has chosen the number meanwhile
			return errcode.New(errcode.BadSetting, "its replicas were chosen", "")
		}
		set.Replicas = max(set.Replicas, replicas)
		set.MinInSync = cmp.Or(set.MinInSync, defaults.MinInSync(set.Replicas))
		return nil
	}
	a.state = func(m *catalog.Topic) { m.Early = replicas < wantedReplicas(defaults) }
	if err := e.alter(ctx, e.topics.lookupSame(t), t.Meta.Name, a); err != nil {
		return fmt.Errorf("add replicas to topic %s: %w", t.Meta.Name, err)
	}
	e.log.Info("a topic gains replicas, because the cluster has grown", "topic", t.Meta.Name, "replicas", t.Current().Set.Replicas)
	return nil
}

// earlyNamesMax limits the topics that one problem names.
const earlyNamesMax = 20

// examineEarly reports the topics that still have one replica although that was not chosen. Only the controller does so.
func (hc *HealthCheck) examineEarly(f *findings, state ClusterState) {
	if state.Controller != hc.peers.id() || possibleReplicas(hc.creation().Defaults, countStaying(state.Members)) == 1 {
		return
	}
	var names []string
	for _, t := range hc.topics.All() {
		if t.Meta.Early && t.Set.Replicas == 1 {
			names = append(names, t.Meta.Name)
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	list := strings.Join(names[:min(len(names), earlyNamesMax)], ", ")
	if len(names) > earlyNamesMax {
		list += fmt.Sprintf(" (and %d more)", len(names)-earlyNamesMax)
	}
	f.health.Problems = append(f.health.Problems, Problem{
		Kind: problemEarly, Broker: f.broker, Count: len(names),
		What: "these topics have only one replica, although nobody has chosen that: " + list,
		Fix: "they gain replicas when all brokers are upgraded, unless their store cannot replicate; " +
			"to accept one replica, run trunkline topic alter " + errcode.Quote(names[0]) + " --replicas 1",
	})
}
