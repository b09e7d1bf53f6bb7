package keyplacement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Host is the broker.
type Host interface {
	// Name names it in messages.
	Name() string
	// Flag returns the arguments with which the command line client asks this broker, or "".
	Flag() string
	// Partitioner is pluginpool.Pool.Partitioner. It returns false if the broker lacks the plugin.
	Partitioner(id pluginpool.ConfigID) (Plugin, bool)
	// Use is pluginpool.Pool.Use.
	Use(ids []pluginpool.ConfigID)
	// Others returns the incarnations of all other brokers by their ids, and 0 for those that cannot be reached.
	Others() map[int32]int64
	// Ask has another broker call Set.Answer.
	Ask(ctx context.Context, broker int32, q Question) (Answer, error)
	// StoredKeys returns some keys of a topic's newest records, with their partitions. ok is false if it has found none,
	// and cannot read all logs.
	StoredKeys(ctx context.Context, topic string) (keys []Entry, ok bool)
	Metadata(ctx context.Context) (metadata.Store, error)
}

// Plugin is a pluginpool.Partitioner.
type Plugin interface {
	Call(ctx context.Context, until time.Time, f func(*pluginpool.Process) error) error
	Blame(err error)
	Keep(digest string)
}

// Lineage is a sequence of plans of one topic under which no key may move.
type Lineage struct {
	ID          string `json:"id"`
	Name        string `json:"topic"`
	Partitioner string `json:"partitioner"`
	Partitions  int32  `json:"partitions"`
	Since       int64  `json:"since"` // see catalog.Reference
}

// LineageOf returns the present lineage of a topic.
func LineageOf(meta *catalog.Topic) Lineage {
	return Lineage{meta.ID, meta.Name, meta.Plan.By(), meta.Plan.Partitions, meta.Reference.Since}
}

// Set holds the topics of a broker that have a called partitioner. It is safe for concurrent use.
type Set struct {
	host  Host
	log   *slog.Logger
	files files
	due   chan struct{} // one slot; the other brokers should get a sample at once

	mu     sync.Mutex        // before files.mu
	topics map[string]*Topic // by id
}

// New returns an empty set.
func New(h Host, data *datadir.Dir, log *slog.Logger) *Set {
	return &Set{
		host: h, log: log, due: make(chan struct{}, 1), topics: make(map[string]*Topic),
		files: files{data: data, log: log, urgent: make(chan struct{}, 1), pending: make(map[string]*Topic), saved: make(chan struct{})},
	}
}

// Serve returns the Topic for a version of a topic, or nil if its plan is stated. Calls for one topic must not overlap.
func (s *Set) Serve(meta *catalog.Topic, settings partitioning.Settings) *Topic {
	if meta.Plan.Kind != partition.KindCalled {
		s.Drop(meta.ID)
		return nil
	}
	l := LineageOf(meta)
	t := s.find(l)
	if t == nil {
		t = &Topic{Lineage: l, settings: settings, set: s, merges: 1, told: make(map[int32]told)}
		t.spare.New = func() any { return new([]partition.ID) }
		s.begin(t)
	}
	t.follow(meta)
	if plugin, err := t.findPlugin(); err == nil { // so it starts before the first publish
		plugin.Keep(pluginpool.ConfigOf(meta.Reference.Digests))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.topics[l.ID] = t
	return t
}

// begin gives a new Topic its stored sample, or else the keys of its earlier lineage.
func (s *Set) begin(t *Topic) {
	stored, err := s.files.load(t.ID)
	if err != nil {
		t.damaged = true
		s.log.Warn("the sample of keys cannot be read, and begins again", "topic", t.Name, "file", s.files.path(t.ID), "err", err)
	}
	s.mu.Lock()
	earlier := s.topics[t.ID]
	s.mu.Unlock()
	switch {
	case stored.Lineage == t.Lineage:
		t.sample.merge(stored.Keys, t.Partitions)
	case earlier != nil:
		t.inherited = earlier.SampledKeys()
	default:
		t.inherited = keysOf(stored.Keys)
	}
}

func (s *Set) find(l Lineage) *Topic {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.topics[l.ID]; t != nil && t.Lineage == l {
		return t
	}
	return nil
}

// all returns the topics in the order of their names.
func (s *Set) all() []*Topic {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.topics), func(a, b *Topic) int { return strings.Compare(a.Name, b.Name) })
}

// Drop forgets a topic and its sample.
func (s *Set) Drop(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.topics[id] != nil {
		delete(s.topics, id)
		s.files.removeLater(id)
	}
}

// Retain removes the samples of topics that were deleted, or got a stated plan, while the broker was down.
func (s *Set) Retain(topics []catalog.Topic) {
	ids := make(map[string]bool)
	for _, meta := range topics {
		ids[meta.ID] = meta.Plan.Kind == partition.KindCalled
	}
	names, _ := s.files.data.FS.ReadDir(s.files.path("")) // there is none before the first sample
	for _, e := range names {
		if id := strings.TrimSuffix(e.Name(), vfs.NewSuffix); !ids[id] && len(id) == 32 && strings.Trim(id, "0123456789abcdef") == "" {
			s.files.removeLater(e.Name())
		}
	}
}

// Question is a request to another broker. It is JSON.
type Question struct {
	Lineage
	Sample  []Entry         `json:"sample,omitempty"`
	Digests catalog.Digests `json:"digests,omitzero"` // asks whether the broker's process has them
	Keys    *partition.Keys `json:"keys,omitempty"`   // asks such a process for partitions, and not for the sample
}

// Answer is the answer to a Question.
type Answer struct {
	Sample     []Entry        `json:"sample,omitempty"`
	Matches    bool           `json:"matches,omitempty"`
	Unsure     bool           `json:"unsure,omitempty"` // the plugin is still starting, or the sample was damaged
	Partitions []partition.ID `json:"partitions,omitempty"`
}

func (s *Set) ask(ctx context.Context, broker int32, q Question) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	return s.host.Ask(ctx, broker, q)
}

// Answer answers another broker. That may serve a newer or older plan than this one.
func (s *Set) Answer(ctx context.Context, q Question) (a Answer, _ error) {
	t := s.find(q.Lineage)
	if t == nil { // its settings are not known here
		return Answer{Unsure: true}, nil
	}
	if q.Keys == nil {
		t.merge(q.Sample)
		t.mu.Lock()
		a.Sample, a.Unsure = slices.Clone(t.sample.entries), t.damaged
		t.mu.Unlock()
	}
	if q.Digests == (catalog.Digests{}) {
		return a, nil
	}
	plugin, ok := s.host.Partitioner(pluginpool.ConfigID{Partitioner: q.Partitioner, Digest: q.Digests.Config})
	if !ok {
		return a, nil
	}
	until := time.Now().Add(askTime / 2)
	err := plugin.Call(ctx, until, func(p *pluginpool.Process) error {
		if a.Matches = p.Digests == q.Digests; !a.Matches || q.Keys == nil {
			return nil
		}
		a.Partitions = make([]partition.ID, q.Keys.Len())
		return p.Assign(ctx, until, t.settings, q.request(q.Keys), a.Partitions)
	})
	if a.Unsure = a.Unsure || errors.Is(err, pluginpool.ErrNotUpYet); q.Keys == nil {
		return a, nil
	}
	return a, err
}

// reviewEvery is how often samples are saved and sent, and new processes are judged without a publish.
const reviewEvery = time.Second

// Run saves and exchanges the samples until ctx ends.
func (s *Set) Run(ctx context.Context) error {
	var saver sync.WaitGroup
	defer saver.Wait()
	saver.Go(func() { s.files.run(ctx) })
	for tick := backoff.NextTick(reviewEvery); ; {
		select {
		case <-tick:
			tick = backoff.NextTick(reviewEvery)
			s.reportConfigs()
			s.Review(ctx, "")
		case <-s.due:
		case <-ctx.Done():
			return nil
		}
		s.sendSamples(ctx)
	}
}

// reportConfigs passes the configurations that the topics name to the host.
func (s *Set) reportConfigs() {
	named := make(map[pluginpool.ConfigID]bool)
	for _, t := range s.all() {
		named[t.config()] = true
	}
	s.host.Use(slices.Collect(maps.Keys(named)))
}

// told identifies the sample that was last sent to one incarnation of another broker.
type told struct {
	incarnation int64
	added       uint64
}

// sendSamples sends what this broker has added, and all samples to a broker that has started.
func (s *Set) sendSamples(ctx context.Context) {
	topics := s.all()
	if len(topics) == 0 {
		return
	}
	for id, incarnation := range s.host.Others() {
		for _, t := range topics {
			t.mu.Lock()
			now, empty := told{incarnation, t.added}, len(t.sample.entries) == 0
			t.mu.Unlock()
			if incarnation == 0 || empty || t.told[id] == now {
				continue
			}
			a, err := s.ask(ctx, id, Question{Lineage: t.Lineage, Sample: t.entries()})
			if err != nil {
				break
			}
			if t.merge(a.Sample); len(a.Sample) > 0 { // otherwise it does not serve this lineage yet
				t.told[id] = now
			}
		}
	}
}

// topicsAtOnce limits the topics whose processes are compared concurrently.
const topicsAtOnce = 16

// each calls f for the topics of a partitioner, or for all, and returns the first error.
func (s *Set) each(partitioner string, f func(*Topic) error) error {
	var tasks errgroup.Group
	tasks.SetLimit(topicsAtOnce)
	for _, t := range s.all() {
		if partitioner == "" || t.Partitioner == partitioner {
			tasks.Go(func() error { return f(t) })
		}
	}
	return tasks.Wait()
}

// Review judges the running process of a partitioner, or those of all, and gives topics of earlier versions a reference.
func (s *Set) Review(ctx context.Context, partitioner string) {
	_ = s.each(partitioner, func(t *Topic) error {
		return t.withRunning(ctx, func(p *pluginpool.Process) error {
			defer t.placeInherited(ctx, p)
			return t.review(ctx, p, partitioner != "")
		})
	}) // Problems reports the results
}

// withRunning calls f if the plugin runs now.
func (t *Topic) withRunning(ctx context.Context, f func(*pluginpool.Process) error) error {
	plugin, err := t.findPlugin()
	if err != nil {
		return err
	}
	return plugin.Call(ctx, time.Time{}, f)
}

// Vet returns an error unless the new process of a reload matches the samples of all brokers. It passes over a topic
// with another configuration, and one whose sample is worthless, because the old process has contradicted itself. old is nil
// if none was running.
func (s *Set) Vet(ctx context.Context, partitioner string, old, next *pluginpool.Process) error {
	return s.each(partitioner, func(t *Topic) error {
		t.mu.Lock()
		reference, unsteady := t.reference, errors.Is(t.verdict.refusal, errUnsteady)
		t.mu.Unlock()
		if unsteady || !next.HasConfigOf(reference) {
			return nil
		}
		if old != nil {
			t.placeInherited(ctx, old)
		}
		if reference != next.Digests {
			t.survey(ctx, catalog.Digests{})
		}
		err := t.compare(ctx, time.Now().Add(askTime), next, t.entries())
		if err == nil {
			t.mu.Lock()
			defer t.mu.Unlock()
			if old != nil && old.Digests == t.reference {
				t.successor = next.Digests
			}
			return nil
		}
		return errcode.Wrap(errcode.PluginNotReplaced, err,
			fmt.Sprintf("the new process of partitioner/%s is not used for topic %s: %v", partitioner, t.Name, err),
			"keep the previous version; to move keys, let the new version depend on a setting, and alter the topic with accept_reorder=true")
	})
}

// Problems describes the topics whose keys this broker refuses: because the plugin is missing or does not start, and
// because its process may not place them. It calls no other process.
func (s *Set) Problems() (missing, refusing []string) {
	for _, t := range s.all() {
		var refusal error
		err := t.withRunning(context.Background(), func(p *pluginpool.Process) error {
			t.mu.Lock()
			v := t.verdict
			t.mu.Unlock()
			if v.process != p {
				return nil
			}
			if refusal = v.refusal; refusal == nil && !v.at.IsZero() && len(v.witnesses) == 0 {
				refusal = t.unproven(p, v)
			}
			return nil
		})
		describe := func(why error) string {
			return fmt.Sprintf("partitioner/%s places no keys of topic %s: %v", t.Partitioner, t.Name, why)
		}
		if refusal != nil {
			refusing = append(refusing, describe(refusal))
		} else if err != nil && !errors.Is(err, pluginpool.ErrNotUpYet) { // otherwise it is starting
			missing = append(missing, describe(err))
		}
	}
	return missing, refusing
}
