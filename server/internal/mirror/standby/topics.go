package standby

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// primaryTopic is a topic of the primary in one check. It implements mirror.TopicRules.
type primaryTopic struct {
	*viewedTopic
	source *standby
	stream setting.Stream
}

// sourceState returns the primary's description of t. The last check must have found t at the primary.
func (s *standby) sourceState(t *mirror.Topic) *primaryTopic { return s.described[t.Source] }

var (
	errRestored  = mirror.ErrStopped("the source topic was restored from a backup")
	errRestoring = mirror.Refuse(errors.New("it is being restored at the source; finish the restore, or delete the topic there"))
)

func attachedNote(topic string) string {
	return fmt.Sprintf("topic %s is attached at the source, and is not copied; attach it here with trunkline tier attach", topic)
}

func (s *standby) Describe(ctx context.Context) (map[string]*mirror.SourceTopic, error) {
	if s.target == nil {
		if err := s.pollForSurvey(ctx); err != nil {
			return nil, err
		}
	}
	clear(s.described)
	all := make(map[string]*mirror.SourceTopic)
	local := s.own.byName()
	for name, t := range s.source.byName() {
		if s.isLeftOut(t) {
			continue
		}
		d := s.describeTopic(t)
		if own := local[name]; s.link.Role == switchover.Rejoining && own != nil && own.isFenced() {
			d.Err = errors.New("the local topic is being compared with it")
		}
		all[name] = d
	}
	if s.target != nil && !s.link.Role.Follows() && len(all) > 0 { // only the growth of promoted topics is of interest
		if s.isSuperseded() {
			return nil, nil
		}
		var copies []mirroring.Copy
		err := s.target.Step(ctx, mirroring.StepList, s.config.Name, &copies)
		promoted := make(map[string]*mirror.SourceTopic)
		for _, c := range copies {
			if d := all[c.Name]; d != nil && !c.State.IsReadOnly() {
				promoted[c.Name] = d
			}
		}
		return promoted, err
	}
	return all, nil
}

// isLeftOut is also true for the source's kept copies, and for the copies that it has made of this cluster's topics.
func (s *standby) isLeftOut(t *viewedTopic) bool {
	isOwn := t.Copy.IsReadOnly && t.Copy.Cluster != "" && t.Copy.Cluster == s.own.Cluster.ID
	return t.Attached || t.Copy.IsKept || isOwn || !s.config.Topics.Selects(t.Name)
}

func (s *standby) describeTopic(t *viewedTopic) *mirror.SourceTopic {
	rules := &primaryTopic{viewedTopic: t, source: s, stream: setting.ParseStream(t.Stream)}
	d := &mirror.SourceTopic{ID: s.source.sourceID(t), Rules: rules, CreatesEarly: true, HoldsStart: rules.stream.Exact != "", IsFinal: s.source.Fence != 0}
	s.described[d] = rules
	d.IsNotCopied = !s.link.Role.Follows()
	if t.WasRestored {
		d.WhyOther = errRestored
	}
	set, err := setting.Parse(t.Settings)
	switch {
	case t.Error != "":
		d.Err = errors.New(t.Error)
		return d
	case t.IsRestoring:
		d.Err = errRestoring
		return d
	case err != nil:
		d.Err = fmt.Errorf("%w; upgrade this cluster", err)
		return d
	}
	d.Settings = setting.Defaults()
	d.Settings.Follow(set)
	for id := range partition.ID(t.Plan.Partitions) {
		l := t.log(id)
		found := mirror.SourceLog{Start: l.Start, FirstLive: firstLive(l), End: l.Stable, Withheld: l.End - l.Stable, Epoch: int32(l.Epoch)}
		found.HasLostStart = l.HasLostStart
		if l.Error != "" {
			found.Err = errors.New(l.Error)
		}
		if found.Withheld > 0 {
			d.WhyWithheld = fmt.Sprintf("partition %d has an open transaction at offset %d in the source", id, l.Stable)
		}
		d.Logs = append(d.Logs, found)
	}
	return d
}

func (*primaryTopic) Continues(context.Context, *mirror.Topic) (bool, error) { return false, nil }

// CountsLosses is false for a stream that replaces or consumes its messages, and for a log that a restart empties.
func (from *primaryTopic) CountsLosses(*mirror.Topic) bool {
	c := &from.stream.Config
	return !from.isQueue() && c.PerSubject <= 0 && !c.Rollups && !c.Schedules && !from.isInMemory()
}

func (from *primaryTopic) isQueue() bool {
	return from.stream.Config.Retention != "" && from.stream.Config.Retention != "limits"
}

func (t *viewedTopic) isInMemory() bool { return t.Storage == "memory" }

func (from *primaryTopic) Configure(ctx context.Context, t *mirror.Topic, change *mirroring.Topic) error {
	exact, err := t.NextExactness(ctx, from.stream.Exact != "")
	if err != nil {
		return err
	}
	change.Stream, err = withExactness(setting.TranslateOwner(from.Stream, from.source.translate), exact)
	if err != nil {
		return err
	}
	change.State.Cluster = from.source.source.Cluster.ID
	change.State.Partitioner = from.Plan.By()
	change.State.IsTracked = from.source.source.Cluster.TracksTopics
	change.State.OddKeys = false
	change.State.Settings = settingsDigest(from.copiedSettings())
	if t.Local.ID != "" && len(from.described) < int(from.Plan.Partitions) && (exact != "" || from.Bridging.Imports() != nil) {
		return nil // the copy keeps what it knows about the offline log
	}
	change.Details = from.details()
	text, err := json.Marshal([]any{change.Details.Seal, change.Details.Bridging, change.Details.TTLsFrom(), change.Details.UsesTransactions()})
	digest := sha256.Sum256(text)
	change.Digest = digest[:]
	from.addPositions(change.Details.Bridging) // afterwards, because the batches carry their changes
	return err
}

// copiedSettings returns the settings and the options of a stream that a copy gets.
func (t *viewedTopic) copiedSettings() map[string]string {
	set := setting.Defaults()
	stored, _ := setting.Parse(t.Settings) // describeTopic reports the error
	set.Follow(stored)
	all := set.Text()
	var stream struct{ Config map[string]json.RawMessage }
	_ = json.Unmarshal(t.Stream, &stream) // most topics are no streams
	for key, value := range stream.Config {
		all[key] = string(value)
	}
	delete(all, "num_replicas") // each cluster chooses it
	return all
}

func settingsDigest(settings map[string]string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, settings)))
}

// withExactness returns the configuration of a stream with another value of setting.Stream.Exact.
func withExactness(stream json.RawMessage, exact setting.Exactness) (json.RawMessage, error) {
	if len(stream) == 0 || setting.ParseStream(stream).Exact == exact {
		return stream, nil
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(stream, &fields); err != nil {
		return nil, err
	}
	fields["exact"] = strconv.AppendQuote(nil, string(exact))
	return json.Marshal(fields)
}

// details returns mirroring.Topic.Details, without the positions of imports.
func (from *primaryTopic) details() *backup.Topic {
	s := from.source
	d := &backup.Topic{Name: from.Name, Storage: from.Storage, Plan: from.Plan, Seal: from.Seal, Sample: from.Sample}
	for id := range partition.ID(from.Plan.Partitions) {
		l := from.log(id)
		d.Logs = append(d.Logs, backup.Log{TTLsFrom: l.TTLsFrom, Transactions: l.Transactions})
	}
	d.Bridging.Clusters = slices.DeleteFunc(slices.Clone(from.Bridging.Clusters), func(cluster string) bool { return cluster == s.own.Cluster.ID })
	d.Bridging.Ancestors = from.Bridging.Ancestors
	d.Bridging.Subjects = from.Bridging.Subjects.Translate(s.translate)
	for _, f := range from.Bridging.Flows {
		f.Owner = s.translate(f.Owner)
		if f.Export != nil {
			f.Export = f.Export.ForCopy(from.ID)
		}
		if f.Import != nil { // after a promotion, it fetches what the copy lacks
			f.Import = new(*f.Import)
			f.Import.Restored = true
			f.Import.Initial = nil
		}
		d.Bridging.Flows = append(d.Bridging.Flows, f)
	}
	return d
}

// addPositions gives the imports their positions, which count in the partitions whose copied batches have none.
func (from *primaryTopic) addPositions(state bridging.Topic) {
	for _, f := range state.Flows {
		if f.Import == nil {
			continue
		}
		f.Import.Initial = make([]sequence.Position, from.Plan.Partitions)
		for id := range f.Import.Initial {
			f.Import.Initial[id] = from.log(partition.ID(id)).Imports[f.Import.Producer]
		}
	}
}
