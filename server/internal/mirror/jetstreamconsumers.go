package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

type consumerInfo struct {
	Name       string              `json:"name"`
	Created    time.Time           `json:"created"`
	Config     json.RawMessage     `json:"config"`
	Delivered  natsgo.SequenceInfo `json:"delivered"`
	AckFloor   natsgo.SequenceInfo `json:"ack_floor"`
	AckPending int64               `json:"num_ack_pending"`
	Pending    int64               `json:"num_pending"`
	Cluster    *natsgo.ClusterInfo `json:"cluster"`
}

const (
	hiddenConsumers = "the source counts more consumers than it lists; they are copied only if the mirror's user may describe them"
	hiddenInterest  = hiddenConsumers + ", and a promotion would delete the messages that only they need"
)

// consumer is a consumer of the source that the mirror should copy.
type consumer struct {
	consumerInfo
	config  streams.ConsumerConfig
	group   backup.Group // without positions
	notes   []string
	refusal *streams.Fault
}

// readers are the consumers and groups of a stream.
type readers struct {
	consumers              []consumer
	shortLived, unselected []string             // these are not copied
	others                 streams.OtherReaders // nor are these, although the mirror selects them
	unfinished             []string             // the unselected consumers that still need messages
}

const (
	otherGroup = "it is no JetStream consumer, and a mirror with nats copies only those; " +
		"exclude it with the option groups, and before its members start here, create it and set its offsets with trunkline group seek"
	hiddenGroups = "groups that the mirror's user may not describe read it, and they are not copied"
)

// notes describes the consumers and groups that are left out on purpose.
func (r *readers) notes(t *sourceStream) (all []string) {
	if len(r.shortLived) > 0 {
		all = append(all, "consumers without a durable name and with an inactive_threshold below one hour are not copied: "+ListNames(r.shortLived))
	}
	if len(r.unselected) > 0 {
		text := "the option groups leaves out " + ListNames(r.unselected)
		if t.stream.Retention() == catalog.RetentionInterest {
			text += "; the promotion deletes the messages that no copied consumer needs"
		}
		all = append(all, text)
	}
	return all
}

// listConsumers selects all consumers of a work queue or an interest stream, because they decide which messages it keeps.
func (js *jetStreamSource) listConsumers(ctx context.Context, stream string, t *sourceStream) (all readers, _ error) {
	listed, err := js.list(ctx, "CONSUMER.LIST."+stream)
	if err != nil {
		return all, err
	}
	all.others.Hidden = listed.Others.Hidden
	all.others.HiddenConsumers = listed.Others.HiddenConsumers
	for _, name := range listed.Others.Groups {
		if js.config.Groups.Selects(group.ToKafka(name)) {
			all.others.Groups = append(all.others.Groups, name)
		} else {
			all.unselected = append(all.unselected, name)
		}
	}
	t.listedConsumers = listed.Total
	end := t.state.Last
	if i := slices.IndexFunc(listed.Missing, js.config.Groups.Selects); i >= 0 {
		return all, fmt.Errorf("consumer %s: %w", listed.Missing[i], errNoLeader)
	}
	for _, info := range listed.Consumers {
		config, omitted, fault := jsapi.ParseMirroredConsumer(info.Config)
		if !js.config.Groups.Selects(info.Name) {
			all.unselected = append(all.unselected, info.Name)
			if info.Pending+info.AckPending > 0 {
				all.unfinished = append(all.unfinished, info.Name)
			}
			continue
		}
		if config.Durable == "" && config.Inactive < int64(time.Hour) && t.stream.Retention() == catalog.RetentionLimits {
			all.shortLived = append(all.shortLived, info.Name)
			continue
		}
		config.Name = cmp.Or(config.Name, info.Name)
		if isLeaderless(info.Cluster) {
			return all, fmt.Errorf("consumer %s: %w", info.Name, errNoLeader)
		}
		c := consumer{consumerInfo: info, config: config, refusal: fault}
		if fault == nil {
			c.group, c.refusal = streams.MirrorConsumer(stream, config, info.Created, streams.SourceEnds{Now: end})
		}
		for _, field := range omitted {
			c.notes = append(c.notes, fmt.Sprintf("%s of consumer %s is not copied", field, info.Name))
		}
		all.consumers = append(all.consumers, c)
	}
	return all, nil
}

func (js *jetStreamSource) followConsumers(ctx context.Context, l *CopiedLog) {
	t := l.Topic
	var kept []string
	groups, err := js.convertConsumers(ctx, l)
	if err == nil {
		err = t.Target.Step(ctx, mirroring.StepGroups, groups, &kept)
	}
	t.FailGroups(err)
	for _, g := range groups.Groups {
		name := group.UnescapeQueue(strings.TrimPrefix(g.Name, t.Local.Name+":"))
		t.Groups = append(t.Groups, CopiedGroup{g.Name, name})
		if slices.Contains(kept, g.Name) {
			t.noteKept(g)
		}
	}
}

func (js *jetStreamSource) convertConsumers(ctx context.Context, l *CopiedLog) (groups mirroring.Groups, _ error) {
	t := l.Topic
	found := js.streamOf(t)
	groups.Stream = t.Local.Name
	all, err := js.listConsumers(ctx, t.Local.Name, found)
	if err != nil {
		return groups, err
	}
	t.notes = append(t.notes, all.notes(found)...)
	for _, name := range all.others.Groups {
		t.delay(fmt.Sprintf("group %s is not copied: %s", name, otherGroup))
	}
	if all.others.Hidden > 0 {
		t.delay(hiddenGroups + "; grant that permission, or promote with --force")
	}
	if len(all.unfinished) > 0 && found.stream.Retention() == catalog.RetentionInterest {
		t.delay("a promotion may delete unprocessed messages of consumers that the option groups leaves out: " + ListNames(all.unfinished) +
			"; select them, or let them finish their messages")
	}
	for _, c := range all.consumers {
		if c.refusal != nil { // an interest stream would delete its messages after the promotion
			t.delay(fmt.Sprintf("consumer %s is not copied: %s; change it at the source, or let it finish its messages and exclude it with the option groups",
				c.Name, c.refusal.Description))
			groups.Refused = append(groups.Refused, c.Name)
			continue
		}
		next, err := js.resumeAt(ctx, t.Local.Name, found, &c)
		if err != nil {
			return groups, err
		}
		if err := js.skipHistory(ctx, l, &c, next); err != nil {
			return groups, err
		}
		t.notes = append(t.notes, c.notes...)
		c.group.State.Positions = []backup.Position{{Place: l.Place(), Next: min(next, l.End)}}
		groups.Groups = append(groups.Groups, c.group)
	}
	groups.IsPartial = all.others.HiddenConsumers > 0
	if len(all.consumers) > 0 || found.state.Consumers > 0 { // a recreated stream must not replace the consumers of the copy
		var after streamState
		after, err = js.currentState(ctx, t, false)
		if min(found.state.Consumers, after.Consumers) > found.listedConsumers {
			groups.IsPartial = true
		}
	}
	if groups.IsPartial && found.stream.Retention() == catalog.RetentionInterest {
		t.delay(hiddenInterest)
	} else if groups.IsPartial {
		t.Warnings = append(t.Warnings, hiddenConsumers)
	}
	return groups, err
}

// resumeAt returns the offset at which the copy of a consumer continues, and notes how that differs from the source.
func (js *jetStreamSource) resumeAt(ctx context.Context, stream string, t *sourceStream, c *consumer) (record.Offset, error) {
	next, err := js.floorOf(ctx, stream, c)
	if err != nil {
		return 0, err
	}
	next = t.keepExhausted(c, max(next, t.state.start()))
	if c.AckPending > 0 {
		c.notes = append(c.notes,
			fmt.Sprintf("consumer %s has %d unacknowledged messages, so it delivers the remaining sequences from %d to %d again, even acknowledged ones",
				c.Name, c.AckPending, next+1, c.Delivered.Stream))
	}
	return next, nil
}

// keepExhausted corrects the floor of a consumer with max_deliver, which passes the messages that have failed too often.
// A work queue delivers them again, because it would otherwise delete them as finished. Its finished jobs are gaps.
func (s *sourceStream) keepExhausted(c *consumer, floor record.Offset) record.Offset {
	if c.config.MaxDeliver <= 0 || floor == s.state.start() {
		return floor
	}
	switch s.stream.Retention() {
	case catalog.RetentionWork:
		return s.state.start()
	case catalog.RetentionInterest:
		c.notes = append(c.notes,
			fmt.Sprintf("messages that have exceeded max_deliver of consumer %s count as acknowledged, so only the source keeps them", c.Name))
	}
	return floor
}

// floorOf returns the offset below which a consumer needs no message. Before its first acknowledgement, that is its start.
func (js *jetStreamSource) floorOf(ctx context.Context, stream string, c *consumer) (record.Offset, error) {
	if c.AckPending == 0 {
		return record.Offset(c.Delivered.Stream), nil
	}
	firstMax := record.Offset(c.Delivered.Stream) - record.Offset(c.AckPending) // the first pending message is not after it
	if c.AckFloor.Stream == 0 && c.config.DeliverPolicy == "last" && c.config.Filter == "" && len(c.config.Filters) == 0 {
		end, err := js.offsetAt(ctx, stream, c.Created, firstMax+1)
		return max(end-1, 0), err
	}
	since := c.config.StartTime
	if c.config.DeliverPolicy == "new" {
		since = &c.Created
	}
	if c.AckFloor.Stream > 0 || since == nil {
		return max(record.Offset(c.AckFloor.Stream), record.Offset(c.config.StartSeq)-1), nil
	}
	return js.offsetAt(ctx, stream, *since, firstMax)
}

// offsetAt returns the offset after the last message that is below end and older than a time. It bisects the stream,
// because nats-server before 2.11 cannot search by time.
func (js *jetStreamSource) offsetAt(ctx context.Context, stream string, at time.Time, end record.Offset) (record.Offset, error) {
	var low record.Offset
	for low < end {
		middle := low + (end-low)/2
		m, err := js.first(ctx, stream, offsetrange.Range{From: middle, To: end})
		switch {
		case err != nil:
			return 0, err
		case m != nil && m.isBefore(at):
			low = m.offset() + 1
		default:
			end = middle
		}
	}
	return low, nil
}

// isBefore reports whether a message is certainly older than a time. Trunkline stores only whole milliseconds.
func (m *message) isBefore(at time.Time) bool {
	if m.Time.Equal(m.Time.Truncate(time.Millisecond)) {
		at = at.Truncate(time.Millisecond)
	}
	return m.Time.Before(at)
}

// skipHistory makes a consumer with last_per_subject skip the messages that were outdated when it was created.
func (js *jetStreamSource) skipHistory(ctx context.Context, l *CopiedLog, c *consumer, next record.Offset) error {
	if c.config.DeliverPolicy != "last_per_subject" || next >= l.End {
		return nil
	}
	stream := l.Topic.Local.Name
	end, err := js.offsetAt(ctx, stream, c.Created, l.End)
	if err == nil && next < end {
		// listConsumers has checked it.
		c.group, _ = streams.MirrorConsumer(stream, c.config, c.Created, streams.SourceEnds{Now: l.Source().End, AtCreation: end})
	}
	return err
}
