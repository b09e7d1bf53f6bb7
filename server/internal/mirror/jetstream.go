package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// jetStreamSource reads streams with JetStream's API. A stream has one log, in which offset = sequence - 1.
type jetStreamSource struct {
	config *bridge.Mirror
	conn   *natsgo.Conn
	prefix string // of the API's subjects
	// isTrunkline allows the field trunkline_mirror in requests. nats-server rejects unknown fields.
	isTrunkline bool
	streams     map[string]*sourceStream // from the last call of describe
}

// sourceStream is a stream of a jetStreamSource. It implements TopicRules.
type sourceStream struct {
	SourceTopic
	source          *jetStreamSource
	stream          *streams.MirroredStream
	state           streamState
	listedConsumers int    // including those that are not copied
	address         string // see mirroring.State.Address
	created         time.Time
	details         *streams.SourceDetails // nil unless the source is a Trunkline that reports them
}

func (js *jetStreamSource) streamOf(t *Topic) *sourceStream { return js.streams[t.Local.Name] }

func (s *sourceStream) CountsLosses(*Topic) bool { return s.stream.IsLog() }

func (s *sourceStream) Configure(ctx context.Context, t *Topic, change *mirroring.Topic) error {
	exact, err := t.NextExactness(ctx, s.stream.WantsExact() || s.state.gaps() > 0)
	if err != nil {
		return err
	}
	change.Stream = s.stream.Encode(exact)
	change.State.Address = s.address
	return nil
}

// natsIDLength is the length of a nats-server's id, which is a public key.
const natsIDLength = 56

func openJetStream(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer, fail func(error)) (*jetStreamSource, error) {
	conn, err := nats.Connect(ctx, nats.Options{Config: c.Connection(), Dialer: dialer}, fail)
	if err != nil {
		return nil, err
	}
	js := &jetStreamSource{config: c, conn: conn, prefix: "$JS.API."}
	js.isTrunkline = strings.HasPrefix(conn.ConnectedServerName(), "trunkline-") && len(conn.ConnectedServerId()) != natsIDLength
	if c.Domain != "" {
		js.prefix = "$JS." + c.Domain + ".API."
	}
	return js, nil
}

func (js *jetStreamSource) Close() { js.conn.Close() }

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

func (js *jetStreamSource) encode(body fields) []byte {
	if js.isTrunkline {
		body["trunkline_mirror"] = true
	}
	text, _ := json.Marshal(body) // texts and numbers: this cannot fail
	return text
}

func (js *jetStreamSource) request(ctx context.Context, api string, body fields, response interface{ failure() error }) error {
	ctx, cancel := context.WithTimeout(ctx, SourceTimeout)
	defer cancel()
	reply, err := js.conn.RequestWithContext(ctx, js.prefix+api, js.encode(body))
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
	Total     int                  `json:"total"`
	Streams   []streamInfo         `json:"streams"`
	Consumers []consumerInfo       `json:"consumers"`
	Missing   []string             `json:"missing"`   // their leaders have not responded
	Others    streams.OtherReaders `json:"trunkline"` // on the first page of consumers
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
		if offset == 0 {
			all.Others = page.Others
		}
		all.Total = page.Total
		all.Streams = append(all.Streams, page.Streams...)
		all.Consumers = append(all.Consumers, page.Consumers...)
		all.Missing = append(all.Missing, page.Missing...)
		n := len(page.Streams) + len(page.Consumers) + len(page.Missing)
		for _, info := range page.Streams { // an offline stream is in both lists
			var config struct{ Name string }
			if json.Unmarshal(info.Config, &config) == nil && slices.Contains(page.Missing, config.Name) {
				n--
			}
		}
		offset += n
		if n == 0 || offset >= page.Total {
			return all, nil
		}
	}
}

type streamInfo struct {
	apiResponse
	Config  json.RawMessage        `json:"config"`
	Created time.Time              `json:"created"`
	State   streamState            `json:"state"`
	Cluster *natsgo.ClusterInfo    `json:"cluster"`
	Details *streams.SourceDetails `json:"trunkline"` // only in a listing
}

type streamState struct {
	Messages  int64           `json:"messages"`
	Bytes     int64           `json:"bytes"`
	Consumers int             `json:"consumer_count"`
	First     record.Offset   `json:"first_seq"`
	Last      record.Offset   `json:"last_seq"`
	FirstTime time.Time       `json:"first_ts"`
	LastTime  time.Time       `json:"last_ts"`
	Deleted   []record.Offset `json:"deleted"` // sequences
}

func (s *streamState) start() record.Offset { return min(max(s.First-1, 0), s.Last) }

// gaps returns the number of deleted messages after the first message.
func (s *streamState) gaps() int64 { return int64(s.Last-s.start()) - s.Messages }

// id uses the topic's id for a Trunkline topic that an update has made a stream, because it has no creation time.
func (info *streamInfo) id() string {
	if info.Created.IsZero() && info.Details != nil {
		return info.Details.TopicID
	}
	return info.Created.UTC().Format(time.RFC3339Nano)
}

// isLeaderless reports whether a replica has responded, whose state may be old.
func isLeaderless(c *natsgo.ClusterInfo) bool {
	return c != nil && c.Leader == "" && len(c.Replicas) > 0
}

var errNoLeader = errors.New("it has no leader at the source")

func (js *jetStreamSource) Describe(ctx context.Context) (map[string]*SourceTopic, error) {
	listed, err := js.list(ctx, "STREAM.LIST")
	if err != nil {
		return nil, err
	}
	js.streams = make(map[string]*sourceStream)
	topics := make(map[string]*SourceTopic)
	for _, name := range listed.Missing {
		topics[name] = &SourceTopic{Err: errNoLeader}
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
		if info.Details != nil && info.Details.Topic != "" {
			config.Name = info.Details.Topic
		}
		found := js.describeStream(&info, config.Name)
		found.address = strings.TrimSpace(bridge.Redacted(js.config.NATS) + " " + js.config.Domain)
		found.isTrunkline = js.isTrunkline
		js.streams[config.Name] = found
		topics[config.Name] = &found.SourceTopic
	}
	maps.DeleteFunc(topics, func(name string, _ *SourceTopic) bool { return !js.config.Topics.Selects(name) })
	return topics, nil
}

// check returns why a stream cannot be copied, whatever its configuration is.
func (info *streamInfo) check(name string) error {
	details := info.Details
	switch {
	case isLeaderless(info.Cluster):
		return errNoLeader
	case details != nil && details.Error != "":
		return errors.New("the source cannot describe it: " + details.Error)
	case info.Created.IsZero() && (details == nil || !details.IsStream):
		err := errors.New("it is a topic, whose partitions and groups JetStream's API does not carry; copy it with a mirror that has kafka")
		return refusal{error: err, needsOtherProtocol: true}
	case address.Fold(name) != name:
		return refusal{error: errors.New("it is a stream whose topic has a dot in its name; use trunkline backup")}
	}
	return nil
}

func (js *jetStreamSource) describeStream(info *streamInfo, name string) *sourceStream {
	details := info.Details
	t := &sourceStream{source: js, created: info.Created, details: details, state: info.State}
	t.Err = info.check(name)
	if t.Err != nil {
		return t
	}
	t.ID = info.id()
	t.Logs = []SourceLog{{Start: info.State.start(), End: info.State.Last}}
	t.Rules = t
	config, omitted, fault := jsapi.ParseMirroredStream(info.Config, name)
	if fault == nil {
		t.stream, fault = streams.MirrorStream(config, streams.StreamSource{Created: info.Created, MaxPayload: js.conn.MaxPayload(), Details: details})
	}
	if fault != nil {
		t.Err = refusal{error: errors.New(fault.Description)}
		return t
	}
	t.Settings = t.stream.Settings
	for _, field := range omitted {
		t.notes = append(t.notes, field+" is not copied, and applications must leave it out of the stream's configuration")
	}
	if config.Replicas > 1 {
		t.localKeys = append(t.localKeys, "num_replicas")
	}
	recordsRequests := !js.isTrunkline && slices.ContainsFunc(config.Subjects, func(pattern string) bool { return address.Match(pattern, apiAdvisories) })
	if recordsRequests {
		t.whyGrowing = recordedRequests
		t.notes = append(t.notes, recordedRequests)
	}
	if details != nil {
		t.applyDetails()
	}
	return t
}

// apiAdvisories is the subject on which nats-server reports each request to its API.
const apiAdvisories = "$JS.EVENT.ADVISORY.API"

const recordedRequests = "it records " + apiAdvisories + ", so the mirror's own requests keep it growing; " +
	"promote the other streams by name, and this stream by name with --force"

func (s *sourceStream) applyDetails() {
	s.Logs[0].Withheld = max(s.details.End-s.state.Last, 0)
	if s.details.HasOpenTransaction {
		s.WhyWithheld = fmt.Sprintf("an open transaction in the source withholds the messages from sequence %d on", s.state.Last+1)
	}
	if s.details.Settings["tier"] != "" {
		s.localKeys = append(s.localKeys, "tier")
	}
	if setting.ParseStream(s.details.Stored).Exact == "" && s.state.gaps() > 0 {
		s.notes = append(s.notes, "the copy stores the gaps that transactions leave as deleted messages, so it cannot be tiered")
	}
}

func (js *jetStreamSource) Visibility() Visibility {
	c := js.config
	hasLogin := cmp.Or(c.User, c.Token, c.TokenFile, c.NKey, c.NKeyText, c.Creds, c.CredsText) != "" ||
		strings.Contains(c.NATS, "@") || c.TLS != nil && c.TLS.Cert != ""
	switch {
	case !hasLogin:
		return Visibility{}
	case js.isTrunkline:
		return Visibility{notes: []string{hiddenNote("the streams and consumers that %s may not describe", c.User)}}
	}
	return Visibility{notes: []string{hiddenNote("the streams outside the account of %s", c.User)}}
}

func (js *jetStreamSource) Omissions(topics []string, payloadMax int64) (notes []string) {
	var largest int64
	for _, name := range topics {
		largest = max(largest, min(int64(js.streams[name].Settings.MessageBytes), js.conn.MaxPayload()))
	}
	if largest > payloadMax {
		notes = append(notes, fmt.Sprintf("the source's max_payload and max_msg_size allow messages of %d bytes, but limits.payload is %d here; "+
			"raise it before clients publish such messages", largest, payloadMax))
	}
	if js.isTrunkline && slices.ContainsFunc(topics, func(name string) bool { return js.streams[name].details == nil }) {
		notes = append(notes, "the source is an earlier Trunkline, which does not report open transactions, the groups of Kafka clients, "+
			"or keys and headers that change in the copy; it also reports retention.time as a stream limit; upgrade it first")
	}
	return notes
}

// currentState returns the state of a stream, unless the stream has been replaced since the check. So a call also shows
// that the earlier responses were about the right stream.
func (js *jetStreamSource) currentState(ctx context.Context, t *Topic, withDeleted bool) (streamState, error) {
	var info streamInfo
	err := js.request(ctx, "STREAM.INFO."+t.Local.Name, fields{"deleted_details": withDeleted}, &info)
	switch {
	case err != nil:
	case isLeaderless(info.Cluster):
		err = errNoLeader
	case !info.Created.Equal(js.streamOf(t).created) || info.State.Last < js.streamOf(t).state.Last:
		err = errors.New("the source stream has changed while it was read")
	}
	return info.State, err
}

func (js *jetStreamSource) Verify(ctx context.Context, l *CopiedLog, tail mirroring.Tail) error {
	if end := l.Source().End + l.Source().Withheld; end < l.End {
		return l.ErrDiverged("the source ends at sequence %d, and the copy at %d", end, l.End)
	}
	if end := l.Source().End; end < l.End {
		return fmt.Errorf("the source can be read only up to sequence %d, and the copy ends at %d", end, l.End)
	}
	if tail.Last < l.Source().Start {
		return nil
	}
	exists, isSame, err := js.compareTail(ctx, l.Topic.Local.Name, tail)
	if exists && !isSame {
		return l.ErrDiverged("the source has another message at sequence %d", tail.Last+1)
	}
	return err
}

// compareTail looks for the last message of a copy in the source.
func (js *jetStreamSource) compareTail(ctx context.Context, stream string, tail mirroring.Tail) (exists, isSame bool, _ error) {
	if tail.Last < 0 {
		return false, false, nil
	}
	m, err := js.first(ctx, stream, offsetrange.Range{From: tail.Last, To: tail.Last + 1})
	if m == nil {
		return false, false, err
	}
	var r record.Record
	if err := m.convert(&r); err != nil {
		return false, false, err
	}
	return true, mirroring.Sum(&r) == tail.Sum, nil
}

// Continues compares the messages, because older versions of nats-server change the creation time of a stream that was
// declared or updated before a restart.
func (s *sourceStream) Continues(ctx context.Context, t *Topic) (bool, error) {
	var tail mirroring.Tail
	if err := t.Target.Step(ctx, mirroring.StepTail, (&CopiedLog{Topic: t}).Place(), &tail); err != nil {
		return false, err
	}
	exists, isSame, err := s.source.compareTail(ctx, t.Local.Name, tail)
	if exists || err != nil || s.source.isTrunkline {
		return isSame, err
	}
	return s.hasDrained(tail, t.Local.State.Address), nil
}

// hasDrained reports whether a stream that lacks the last message of a copy has deleted it, and was not recreated.
// address is where the copy came from.
func (s *sourceStream) hasDrained(tail mirroring.Tail, address string) bool {
	state := &s.state
	isBeforeTail := func(at time.Time) bool { return !at.IsZero() && at.UnixMilli() <= tail.Time }
	switch {
	case state.Last < tail.End:
		return false
	case tail.Last < 0: // the copy has no message to lose, and must miss none
		return state.start() >= tail.End
	case s.stream.Retention() == catalog.RetentionLimits:
		return false
	case s.address != address: // another cluster can have an older queue of this name
		return false
	}
	// A recreated stream and its messages are newer than all messages of the copy.
	return isBeforeTail(s.created) || isBeforeTail(state.LastTime) || state.Messages > 0 && isBeforeTail(state.FirstTime)
}

func (js *jetStreamSource) Follow(ctx context.Context, topics []*Topic) {
	Each(topics, func(t *Topic) {
		l := t.Logs[0]
		if l.IsVerified {
			js.followConsumers(ctx, l)
			l.Fail(js.followDeletions(ctx, l))
		}
	})
}
