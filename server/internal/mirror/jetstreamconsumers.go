package mirror

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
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
	Cluster    *natsgo.ClusterInfo `json:"cluster"`
}

const hiddenConsumers = "the source counts more consumers than it lists; they are copied only if the mirror's user may describe them"

// consumer is a durable consumer of the source.
type consumer struct {
	consumerInfo
	config  streams.ConsumerConfig
	group   backup.Group // without positions
	notes   []string
	refusal *streams.Fault
}

// listConsumers returns all selected durable consumers of a stream.
func (js *jetStreamSource) listConsumers(ctx context.Context, stream string, t *sourceTopic) (all []consumer, _ error) {
	listed, err := js.list(ctx, "CONSUMER.LIST."+stream)
	if err != nil {
		return nil, err
	}
	t.listedConsumers = listed.Total
	end := t.state.Last
	if i := slices.IndexFunc(listed.Missing, js.config.Groups.Selects); i >= 0 {
		return nil, fmt.Errorf("consumer %s: %w", listed.Missing[i], errNoLeader)
	}
	for _, info := range listed.Consumers {
		config, omitted, fault := jsapi.ParseMirroredConsumer(info.Config)
		if config.Durable == "" && config.Inactive < int64(time.Hour) || !js.config.Groups.Selects(info.Name) {
			continue
		}
		if isLeaderless(info.Cluster) {
			return nil, fmt.Errorf("consumer %s: %w", info.Name, errNoLeader)
		}
		c := consumer{consumerInfo: info, config: config, refusal: fault}
		if fault == nil {
			c.group, c.refusal = streams.MirrorConsumer(stream, config, info.Created, streams.SourceEnds{Now: end})
		}
		for _, field := range omitted {
			c.notes = append(c.notes, fmt.Sprintf("%s of consumer %s is not copied", field, info.Name))
		}
		all = append(all, c)
	}
	return all, nil
}

func (js *jetStreamSource) followConsumers(ctx context.Context, l *copiedLog) {
	t := l.topic
	var result groupResult
	groups, err := js.convertConsumers(ctx, l)
	result.err = err
	if err == nil {
		result.err = t.target.step(ctx, mirroring.StepGroups, groups, &result.kept)
	}
	t.noteGroups(result)
	for _, g := range groups.Groups {
		t.groups = append(t.groups, g.Name)
	}
}

func (js *jetStreamSource) convertConsumers(ctx context.Context, l *copiedLog) (groups mirroring.Groups, _ error) {
	t := l.topic
	groups.Stream = t.local.Name
	all, err := js.listConsumers(ctx, t.local.Name, t.source)
	if err != nil {
		return groups, err
	}
	for _, c := range all {
		if c.refusal != nil { // an interest stream would delete its messages after the promotion
			t.pending = fmt.Sprintf("consumer %s is not copied: %s; change it at the source, or exclude it with the option groups", c.Name, c.refusal.Description)
			t.warnings = append(t.warnings, t.pending)
			groups.Refused = append(groups.Refused, c.Name)
			continue
		}
		next, err := js.floorOf(ctx, t.local.Name, &c)
		if err != nil {
			return groups, err
		}
		next = l.keepExhausted(&c, max(next, l.source().start))
		if err := js.skipHistory(ctx, l, &c, next); err != nil {
			return groups, err
		}
		t.notes = append(t.notes, c.notes...)
		if c.AckPending > 0 {
			t.notes = append(t.notes, fmt.Sprintf("consumer %s has %d unacknowledged messages, so it delivers the remaining sequences from %d to %d again, even acknowledged ones",
				c.Name, c.AckPending, next+1, c.Delivered.Stream))
		}
		c.group.State.Positions = []backup.Position{{Place: l.place(), Next: min(next, l.end)}}
		groups.Groups = append(groups.Groups, c.group)
	}
	if len(all) > 0 || t.source.state.Consumers > 0 { // a recreated stream must not replace the consumers of the copy
		var after streamState
		after, err = js.currentState(ctx, t, false)
		if min(t.source.state.Consumers, after.Consumers) > t.source.listedConsumers {
			t.warnings = append(t.warnings, hiddenConsumers)
			groups.IsPartial = true
		}
	}
	return groups, err
}

// keepExhausted corrects the floor of a consumer with max_deliver, which passes the messages that have failed too often.
// A work queue delivers them again, because it would otherwise delete them as finished. Its finished jobs are gaps.
func (l *copiedLog) keepExhausted(c *consumer, floor record.Offset) record.Offset {
	if c.config.MaxDeliver <= 0 || floor == l.source().start {
		return floor
	}
	switch l.topic.source.stream.Retention() {
	case catalog.RetentionWork:
		return l.source().start
	case catalog.RetentionInterest:
		c.notes = append(c.notes, fmt.Sprintf("messages that have exceeded max_deliver of consumer %s count as acknowledged, so only the source keeps them", c.Name))
	}
	return floor
}

// floorOf returns the offset below which a consumer needs no message. Before its first acknowledgement, that is its start.
func (js *jetStreamSource) floorOf(ctx context.Context, stream string, c *consumer) (record.Offset, error) {
	if c.AckPending == 0 {
		return record.Offset(c.Delivered.Stream), nil
	}
	since := c.config.StartTime
	if c.config.DeliverPolicy == "new" {
		since = &c.Created
	}
	if c.AckFloor.Stream > 0 || since == nil {
		return max(record.Offset(c.AckFloor.Stream), record.Offset(c.config.StartSeq)-1), nil
	}
	return js.offsetAt(ctx, stream, *since, record.Offset(c.Delivered.Stream)-record.Offset(c.AckPending))
}

// offsetAt returns the offset after the last message that is below end and older than a time. It bisects the stream,
// because nats-server before 2.11 cannot search by time.
func (js *jetStreamSource) offsetAt(ctx context.Context, stream string, at time.Time, end record.Offset) (record.Offset, error) {
	var low record.Offset
	for low < end {
		middle := low + (end-low)/2
		found, next, err := js.get(ctx, stream, offsetrange.Range{From: middle, To: end}, 1)
		switch {
		case err != nil:
			return 0, err
		case len(found) > 0 && found[0].isBefore(at):
			low = next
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
func (js *jetStreamSource) skipHistory(ctx context.Context, l *copiedLog, c *consumer, next record.Offset) error {
	if c.config.DeliverPolicy != "last_per_subject" || next >= l.end {
		return nil
	}
	stream := l.topic.local.Name
	end, err := js.offsetAt(ctx, stream, c.Created, l.end)
	if err == nil && next < end {
		c.group, _ = streams.MirrorConsumer(stream, c.config, c.Created, streams.SourceEnds{Now: l.source().end, AtCreation: end}) // listConsumers has checked it
	}
	return err
}
