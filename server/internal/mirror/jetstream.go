package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/offsetrange"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// jetStreamSource reads streams with JetStream's API. A stream has one log, in which offset = sequence - 1.
type jetStreamSource struct {
	config *bridge.Mirror
	conn   *natsgo.Conn
	prefix string // of the API's subjects
}

func openJetStream(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer, fail func(error)) (*jetStreamSource, error) {
	conn, err := nats.Connect(ctx, nats.Options{Config: c.Connection(), Dialer: dialer}, fail)
	if err != nil {
		return nil, err
	}
	js := &jetStreamSource{config: c, conn: conn, prefix: "$JS.API."}
	if c.Domain != "" {
		js.prefix = "$JS." + c.Domain + ".API."
	}
	return js, nil
}

func (js *jetStreamSource) close() { js.conn.Close() }

// apiResponse is a part of all responses.
type apiResponse struct {
	Error *natsgo.APIError `json:"error"`
}

func (r *apiResponse) failure() error {
	if r.Error == nil {
		return nil
	}
	return r.Error
}

type fields = map[string]any

func (js *jetStreamSource) request(ctx context.Context, api string, body fields, response interface{ failure() error }) error {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	text, _ := json.Marshal(body) // texts and numbers: this cannot fail
	reply, err := js.conn.RequestWithContext(ctx, js.prefix+api, text)
	if errors.Is(err, natsgo.ErrNoResponders) {
		err = errors.New("JetStream is not available; check the account and the option domain")
	}
	if err == nil {
		err = json.Unmarshal(reply.Data, response)
	}
	if err := cmp.Or(err, response.failure()); err != nil {
		return fmt.Errorf("%s at the source: %w", api, err)
	}
	return nil
}

// listing is a response to STREAM.LIST or CONSUMER.LIST.
type listing struct {
	apiResponse
	Total     int            `json:"total"`
	Streams   []streamInfo   `json:"streams"`
	Consumers []consumerInfo `json:"consumers"`
	Missing   []string       `json:"missing"` // their leaders have not responded
}

// list joins all pages of a listing.
func (js *jetStreamSource) list(ctx context.Context, api string) (all listing, _ error) {
	for offset := 0; ; {
		var page listing
		if err := js.request(ctx, api, fields{"offset": offset}, &page); err != nil {
			return all, err
		}
		if offset > 0 && page.Total != all.Total { // an entry may have moved to an earlier page
			return all, fmt.Errorf("%s at the source: the list has changed while it was read", api)
		}
		all.Total = page.Total
		all.Streams = append(all.Streams, page.Streams...)
		all.Consumers = append(all.Consumers, page.Consumers...)
		all.Missing = append(all.Missing, page.Missing...)
		n := len(page.Streams) + len(page.Consumers) + len(page.Missing)
		offset += n
		if n == 0 || offset >= page.Total {
			return all, nil
		}
	}
}

type streamInfo struct {
	apiResponse
	Config  json.RawMessage     `json:"config"`
	Created time.Time           `json:"created"`
	State   streamState         `json:"state"`
	Cluster *natsgo.ClusterInfo `json:"cluster"`
}

type streamState struct {
	Messages  int64           `json:"messages"`
	Bytes     int64           `json:"bytes"`
	Consumers int             `json:"consumer_count"`
	First     record.Offset   `json:"first_seq"`
	Last      record.Offset   `json:"last_seq"`
	Deleted   []record.Offset `json:"deleted"` // sequences
}

func (s *streamState) start() record.Offset { return min(max(s.First-1, 0), s.Last) }

// gaps returns the number of deleted messages after the first message.
func (s *streamState) gaps() int64 { return int64(s.Last-s.start()) - s.Messages }

func (info *streamInfo) id() string { return info.Created.UTC().Format(time.RFC3339Nano) }

// isLeaderless reports whether a replica has responded, whose state may be old.
func isLeaderless(c *natsgo.ClusterInfo) bool {
	return c != nil && c.Leader == "" && len(c.Replicas) > 0
}

var errNoLeader = errors.New("it has no leader at the source")

func (js *jetStreamSource) describe(ctx context.Context) (map[string]*sourceTopic, error) {
	listed, err := js.list(ctx, "STREAM.LIST")
	if err != nil {
		return nil, err
	}
	topics := make(map[string]*sourceTopic)
	for _, name := range listed.Missing {
		topics[name] = &sourceTopic{err: errNoLeader}
	}
	for _, info := range listed.Streams {
		var config struct {
			Name     string   `json:"name"`
			Subjects []string `json:"subjects"`
		}
		if err := json.Unmarshal(info.Config, &config); err != nil {
			return nil, fmt.Errorf("STREAM.LIST at the source: %w", err)
		}
		if info.Created.IsZero() && len(config.Subjects) == 1 && address.Fold(config.Subjects[0]) == config.Name {
			config.Name = config.Subjects[0] // Trunkline lists a topic without the dots in its name
		}
		topics[config.Name] = info.describe(config.Name)
	}
	maps.DeleteFunc(topics, func(name string, _ *sourceTopic) bool { return !js.config.Topics.Selects(name) })
	return topics, nil
}

func (info *streamInfo) describe(name string) *sourceTopic {
	if isLeaderless(info.Cluster) {
		return &sourceTopic{err: errNoLeader}
	}
	if info.Created.IsZero() {
		return &sourceTopic{err: refusal{errors.New("it is a topic, whose partitions and groups JetStream's API does not carry; copy it with a mirror that has kafka"), true}}
	}
	t := &sourceTopic{id: info.id(), state: info.State, logs: []sourceLog{{start: info.State.start(), end: info.State.Last}}}
	config, omitted, fault := jsapi.ParseMirroredStream(info.Config, name)
	if fault == nil {
		t.stream, fault = streams.MirrorStream(config, info.Created)
	}
	if fault != nil {
		t.err = refusal{error: errors.New(fault.Description)}
		return t
	}
	t.settings = t.stream.Settings
	for _, field := range omitted {
		t.notes = append(t.notes, field+" is not copied, and applications must leave it out of the stream's configuration")
	}
	return t
}

// currentState returns the state of a stream, unless the stream has been replaced since the check. So a call also shows
// that the earlier responses were about the right stream.
func (js *jetStreamSource) currentState(ctx context.Context, t *topic, withDeleted bool) (streamState, error) {
	var info streamInfo
	err := js.request(ctx, "STREAM.INFO."+t.local.Name, fields{"deleted_details": withDeleted}, &info)
	switch {
	case err != nil:
	case isLeaderless(info.Cluster):
		err = errNoLeader
	case info.id() != t.source.id || info.State.Last < t.source.state.Last:
		err = errors.New("the source stream has changed while it was read")
	}
	return info.State, err
}

func (js *jetStreamSource) verify(ctx context.Context, l *copiedLog, tail mirroring.Tail) error {
	if end := l.source().end; end < l.end {
		return l.errDiverged("the source ends at sequence %d, and the copy at %d", end, l.end)
	}
	if tail.Last < l.source().start {
		return nil
	}
	found, _, err := js.get(ctx, l.topic.local.Name, offsetrange.Range{From: tail.Last, To: tail.Last + 1}, 1)
	if err != nil || len(found) == 0 {
		return err
	}
	var r record.Record
	if err := found[0].convert(&r); err != nil {
		return err
	}
	if mirroring.Sum(&r) != tail.Sum {
		return l.errDiverged("the source has another message at sequence %d", tail.Last+1)
	}
	return nil
}

// recognize stores a new id for a stream that still has the last message of its copy, because older versions of
// nats-server change the creation time after a restart, an update and another restart. The next check retries a failure.
func (js *jetStreamSource) recognize(ctx context.Context, t *topic) {
	state := t.local.State
	if !state.IsReadOnly() || state.Stopped != "" || t.source == nil || t.source.err != nil || t.source.id == state.Source {
		return
	}
	var tail mirroring.Tail
	if t.target.step(ctx, mirroring.StepTail, (&copiedLog{topic: t}).place(), &tail) != nil || tail.Last < 0 {
		return
	}
	var r record.Record
	found, _, err := js.get(ctx, t.local.Name, offsetrange.Range{From: tail.Last, To: tail.Last + 1}, 1)
	if err != nil || len(found) == 0 || found[0].convert(&r) != nil || mirroring.Sum(&r) != tail.Sum {
		return
	}
	state.Source = t.source.id
	change := mirroring.Topic{Name: t.local.Name, ID: t.local.ID, Partitions: t.local.Partitions, State: state}
	if t.target.step(ctx, mirroring.StepTopic, change, nil) == nil {
		t.local.State = state
	}
}

func (js *jetStreamSource) follow(ctx context.Context, topics []*topic) {
	each(topics, func(t *topic) {
		l := t.logs[0]
		if l.isVerified {
			js.followConsumers(ctx, l)
			l.fail(js.followDeletions(ctx, l))
		}
	})
}
