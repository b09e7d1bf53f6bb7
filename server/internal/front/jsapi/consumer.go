package jsapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// consumerID is a consumer of a topic.
type consumerID struct{ topic, name string }

// consumerInfoBody describes a consumer.
type consumerInfoBody struct {
	Stream      string         `json:"stream_name"`
	Name        string         `json:"name"`
	Created     time.Time      `json:"created"`
	Config      consumerConfig `json:"config"`
	Delivered   sequences      `json:"delivered"`
	AckFloor    sequences      `json:"ack_floor"`
	AckPending  int            `json:"num_ack_pending"`
	Redelivered int            `json:"num_redelivered"`
	Waiting     int            `json:"num_waiting"`
	Pending     int64          `json:"num_pending"`
	PushBound   bool           `json:"push_bound,omitempty"`
	Time        time.Time      `json:"ts"`
}

type sequences struct {
	Consumer uint64 `json:"consumer_seq"`
	Stream   uint64 `json:"stream_seq"`
}

func (s *Service) describeConsumer(t *broker.Topic, g *groups.StreamConsumer) consumerInfoBody {
	stored := storedOf(g)
	info := consumerInfoBody{
		Stream: streamName(t), Name: g.Name, Created: stored.Created, Config: stored.Config, Delivered: sequences(g.Delivered), AckFloor: sequences(g.AckFloor),
		AckPending: g.Unacknowledged, Redelivered: g.Redelivered, Pending: g.Pending, Time: time.Now().UTC(),
	}
	if !g.Settings.Records.Explicit { // it is done when it was sent
		info.AckPending, info.AckFloor = 0, info.Delivered
	}
	info.PushBound = stored.Config.DeliverSubject != "" && s.isBound(stored.Config.pushConfig)
	if c := s.courier(consumerID{t.Meta.Name, g.Name}); c != nil {
		info.Waiting = c.waiting()
	}
	return info
}

// consumer returns a consumer and its topic.
func (s *Service) consumer(ctx context.Context, names []string) (*broker.Topic, groups.StreamConsumer, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, groups.StreamConsumer{}, fault
	}
	g, err := s.Groups.Consumer(ctx, t.Meta.Name, names[1])
	if err != nil && err.Code == errcode.UnknownGroup {
		return t, g, errNoConsumer
	} else if err != nil {
		return t, g, faultOf(err)
	}
	if s.isForgotten(&g) {
		return t, g, errNoConsumer
	}
	return t, g, nil
}

// isForgotten reports whether a consumer was created in an earlier term and is not meant to survive its end. As
// in NATS, these are the ordered consumers and others that are kept in memory. Their clients create another one that
// continues after the newest message that has arrived. The old one would continue after the newest message that was
// sent.
func (s *Service) isForgotten(g *groups.StreamConsumer) bool {
	stored := storedOf(g)
	return stored.Config.isVolatile() && g.Inherited
}

// createRequest is the body of a request to create a consumer.
type createRequest struct {
	Stream string          `json:"stream_name"`
	Action string          `json:"action"` // create, update, or empty for either
	Config json.RawMessage `json:"config"`
}

// createConsumer answers CONSUMER.CREATE.<stream>[.<consumer>[.<filter>]] and
// CONSUMER.DURABLE.CREATE.<stream>.<consumer>. It also changes consumers.
func (s *Service) createConsumer(ctx context.Context, names []string, r *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	ask, c, fault := parseConsumer(names, r.Payload)
	if fault != nil {
		return nil, fault
	}
	if configOf(t).Retention == retentionWork { // two consumers must not get the same messages
		s.making.Lock()
		defer s.making.Unlock()
	}
	all, err := s.Groups.Consumers(ctx, t.Meta.Name)
	if err != nil {
		return nil, faultOf(err)
	}
	at := slices.IndexFunc(all, func(g groups.StreamConsumer) bool { return g.Name == c.Name })
	switch {
	case at >= 0 && ask.Action == "create" && !sameConsumer(storedOf(&all[at]).Config, c):
		return nil, badConsumer(10148, "consumer already exists")
	case at < 0 && ask.Action == "update":
		return nil, badConsumer(10149, "consumer does not exist")
	}
	others := all
	if at >= 0 {
		if fault := checkChange(storedOf(&all[at]).Config, c); fault != nil {
			return nil, fault
		}
		others = slices.Delete(slices.Clone(all), at, at+1)
	}
	if fault := c.checkStream(t, others); fault != nil {
		return nil, fault
	}
	if at < 0 {
		fault = s.makeConsumer(ctx, t, c)
	} else if before := storedOf(&all[at]); !sameConsumer(before.Config, c) {
		fault = s.changeConsumer(ctx, t, before, c)
	}
	if fault != nil {
		return nil, fault
	}
	if c.DeliverSubject != "" {
		s.startPush(consumerID{t.Meta.Name, c.Name}, c)
	}
	return s.consumerInfo(ctx, []string{names[0], c.Name}, r)
}

// nameBytesMax is JetStream's limit for the name of a consumer.
const nameBytesMax = 255

func parseConsumer(names []string, payload []byte) (ask createRequest, c consumerConfig, _ *fault) {
	if err := json.Unmarshal(payload, &ask); err != nil {
		return ask, c, newFault(400, codeInvalidJSON, "invalid JSON: "+err.Error())
	}
	if len(ask.Config) == 0 {
		return ask, c, badConsumer(10078, "consumer config required")
	}
	if fault := parseConfig(ask.Config, &c, consumerHints); fault != nil {
		return ask, c, fault
	}
	switch {
	case ask.Stream != names[0]:
		return ask, c, newFault(400, codeNameMismatch, "stream name in subject does not match request")
	case len(names) > 1 && c.Durable != "" && c.Durable != names[1]:
		return ask, c, badConsumer(10017, "consumer name in subject does not match durable name in request")
	case len(names) == 1 && c.Durable != "" && c.Name != "" && c.Durable != c.Name:
		return ask, c, badConsumer(10132, "Consumer Durable and Name have to be equal if both are provided")
	case len(names) > 2 && strings.Join(names[2:], ".") != c.Filter:
		return ask, c, badConsumer(10131, "Consumer create request did not match filtered subject from create subject")
	}
	if len(names) > 1 {
		c.Name = names[1]
	}
	c.Name = cmp.Or(c.Name, c.Durable, datadir.RandomID()[:8])
	switch {
	case strings.ContainsAny(c.Name, ".*> /\\\t\r\n"):
		return ask, c, badConsumer(10103, "durable name can not contain '.', '*', '>', slashes or blanks")
	case len(c.Name) > nameBytesMax:
		return ask, c, badConsumer(10102, fmt.Sprintf("consumer name is too long, maximum allowed is %d", nameBytesMax))
	case group.CheckName(group.QueueName(names[0], c.Name)) != nil:
		return ask, c, badConsumer(10102, "consumer name is too long for a stream with this name")
	}
	c.setDefaults()
	return ask, c, c.check()
}

// sameConsumer reports whether two configurations mean the same.
func sameConsumer(a, b consumerConfig) bool {
	return string(storedConsumer{Config: a}.encode()) == string(storedConsumer{Config: b}.encode())
}

func (s *Service) makeConsumer(ctx context.Context, t *broker.Topic, c consumerConfig) *fault {
	start, fault := s.startOf(ctx, t, &c)
	if fault != nil {
		return fault
	}
	stored := storedConsumer{Created: time.Now().UTC(), Config: c}
	if first := start[0].Position.N; c.DeliverPolicy == deliverSequence && first < c.start().N {
		stored.Skip = group.Range{From: record.Offset(first), To: record.Offset(c.start().N)}
	}
	g := groups.StreamConsumer{Topic: t.Meta.Name, Name: c.Name, Settings: c.settings(), Config: stored.encode()}
	err := s.Groups.CreateConsumer(ctx, g, start)
	switch {
	case err == nil:
		return nil
	case err.Code == errcode.GroupExists:
		if now, err := s.Groups.Consumer(ctx, t.Meta.Name, c.Name); err == nil && sameConsumer(storedOf(&now).Config, c) {
			return nil // another client was faster
		}
		return badConsumer(10013, "consumer name already in use")
	}
	return faultOf(err)
}

// startOf returns where a consumer begins in each partition.
func (s *Service) startOf(ctx context.Context, t *broker.Topic, c *consumerConfig) ([]address.Address, *fault) {
	var all []address.Address
	t.RefreshAll(ctx)
	for id := range partition.ID(t.Meta.Partitions) {
		p, err := t.Partition(id)
		if err != nil {
			return nil, faultOf(err)
		}
		if err := awaitLeader(ctx, p); err != nil {
			return nil, err
		}
		at := c.start()
		switch {
		case at.Kind == address.Offset:
			at.N = min(max(at.N, int64(p.Log().Stats().LogStart)), int64(p.HighWatermark()))
		case at.Kind == address.LastN && len(c.filters()) > 0:
			at = address.Position{Kind: address.Latest}
			for _, f := range c.filters() {
				off, ok, err := s.Subjects.Of(p).Last(ctx, f)
				if err != nil {
					return nil, faultOf(cursor.ReadFailed(p, err))
				}
				if ok && (at.Kind == address.Latest || int64(off) > at.N) {
					at = address.Position{Kind: address.Offset, N: int64(off)}
				}
			}
		}
		all = append(all, address.Address{Topic: []byte(t.Meta.Name), Partition: id, Position: at})
	}
	return all, nil
}

// checkChange refuses a change of where a consumer has begun, or of how it delivers.
func checkChange(before, c consumerConfig) *fault {
	for _, fixed := range []struct {
		same bool
		what string
	}{
		{before.DeliverPolicy == c.DeliverPolicy, "deliver policy"}, {before.StartSeq == c.StartSeq, "start sequence"},
		{sameTime(before.StartTime, c.StartTime), "start time"}, {before.AckPolicy == c.AckPolicy, "ack policy"},
		{(before.DeliverSubject == "") == (c.DeliverSubject == ""), "deliver subject"}, {before.FlowControl == c.FlowControl, "flow control"},
		{before.MaxWaiting == c.MaxWaiting, "max waiting"}, {before.MemoryStorage == c.MemoryStorage, "storage type"},
	} {
		if !fixed.same {
			return newFault(500, codeInvalidConsumer, fixed.what+" can not be updated")
		}
	}
	return nil
}

// changeConsumer applies another configuration.
func (s *Service) changeConsumer(ctx context.Context, t *broker.Topic, before storedConsumer, c consumerConfig) *fault {
	g := groups.StreamConsumer{
		Topic: t.Meta.Name, Name: c.Name, Settings: c.settings(), Config: storedConsumer{before.Created, c, before.Skip}.encode(),
	}
	if err := s.Groups.AlterConsumer(ctx, g); err != nil {
		return faultOf(err)
	}
	if d := s.courier(consumerID{t.Meta.Name, c.Name}); d != nil {
		d.configure(c)
	}
	return nil
}

func sameTime(a, b *time.Time) bool { return a == b || a != nil && b != nil && a.Equal(*b) }

// consumerInfo answers CONSUMER.INFO.<stream>.<consumer>.
func (s *Service) consumerInfo(ctx context.Context, names []string, _ *Request) (any, *fault) {
	t, g, fault := s.consumer(ctx, names)
	if fault != nil {
		return nil, fault
	}
	return s.describeConsumer(t, &g), nil
}

// consumers returns the consumers of a stream, and where the answer begins.
func (s *Service) consumers(ctx context.Context, names []string, r *Request) (t *broker.Topic, all []groups.StreamConsumer, offset int, _ *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, nil, 0, fault
	}
	var ask listRequest
	if len(r.Payload) > 0 && json.Unmarshal(r.Payload, &ask) != nil {
		return nil, nil, 0, errBadRequest
	}
	all, err := s.Groups.Consumers(ctx, t.Meta.Name)
	if err != nil {
		return nil, nil, 0, faultOf(err)
	}
	return t, all, ask.Offset, nil
}

// consumerNames answers CONSUMER.NAMES.<stream>.
func (s *Service) consumerNames(ctx context.Context, names []string, r *Request) (any, *fault) {
	_, all, offset, fault := s.consumers(ctx, names, r)
	if fault != nil {
		return nil, fault
	}
	part, all := cut(all, offset, namesLimit)
	found := make([]string, len(all))
	for i := range all {
		found[i] = all[i].Name
	}
	return struct {
		page
		Consumers []string `json:"consumers"`
	}{part, found}, nil
}

// consumerList answers CONSUMER.LIST.<stream>.
func (s *Service) consumerList(ctx context.Context, names []string, r *Request) (any, *fault) {
	t, all, offset, fault := s.consumers(ctx, names, r)
	if fault != nil {
		return nil, fault
	}
	part, all := cut(all, offset, listLimit)
	found := make([]consumerInfoBody, len(all))
	for i := range all {
		found[i] = s.describeConsumer(t, &all[i])
	}
	return consumerPage{part, found}, nil
}

// consumerPage is the answer to CONSUMER.LIST.
type consumerPage struct {
	page
	Consumers []consumerInfoBody `json:"consumers"`
}

// deleteConsumer answers CONSUMER.DELETE.<stream>.<consumer>.
func (s *Service) deleteConsumer(ctx context.Context, names []string, _ *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	if fault := s.removeConsumer(ctx, consumerID{t.Meta.Name, names[1]}); fault != nil {
		return nil, fault
	}
	return success{true}, nil
}

func (s *Service) removeConsumer(ctx context.Context, id consumerID) *fault {
	err := s.Groups.Delete(ctx, group.QueueName(id.topic, id.name), true)
	switch {
	case err == nil:
	case err.Code == errcode.UnknownGroup:
		return errNoConsumer
	default:
		return faultOf(err)
	}
	s.removePush(id)
	if c := s.courier(id); c != nil {
		c.finish("409 Consumer Deleted")
	}
	return nil
}
