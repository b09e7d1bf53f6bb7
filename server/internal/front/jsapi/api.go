// Package jsapi is the front end for JetStream's API, $JS.API.>, and for acknowledgements. It parses subjects and JSON,
// calls package streams, and sends the answers to the reply subjects.
package jsapi

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// API answers requests. It is safe for concurrent use.
type API struct {
	service          *service.Service
	streams          *streams.Role
	log              *slog.Logger
	peers            Peers // nil: there is no cluster
	postponed        postponedAcks
	requests, errors atomic.Int64
	pendingMax       atomic.Int64 // bytes; 0: not known
}

// New returns an API, which needs no closing.
func New(svc *service.Service, all *streams.Role, peers Peers, log *slog.Logger) *API {
	return &API{service: svc, streams: all, log: log, peers: peers, postponed: postponedAcks{added: make(chan struct{}, 1)}}
}

// Tune sets limits.pending, the number of bytes that may be queued for a client.
func (s *API) Tune(pendingMax int) { s.pendingMax.Store(int64(pendingMax)) }

// Request is a message to a subject of the API. Its slices are valid during Handle.
type Request struct {
	Client  *service.Client
	Subject string
	Reply   []byte
	Payload []byte
	From    live.Receiver // the output of the connection
	Remote  bool          // the client is connected to another broker
	Answer  *live.Message // its From and Batch apply to the answer; nil: that is sent at once
}

const (
	apiPrefix  = "$JS.API."
	nextPrefix = apiPrefix + "CONSUMER.MSG.NEXT."
)

// IsAPI reports whether a message to subject is for Handle.
func IsAPI(subject []byte) bool {
	return hasPrefix(subject, apiPrefix) || hasPrefix(subject, streams.FlowPrefix)
}

func hasPrefix(subject []byte, prefix string) bool {
	return len(subject) >= len(prefix) && string(subject[:len(prefix)]) == prefix
}

// IsNext reports whether a request asks a consumer for messages. It need not wait for earlier publishes.
func IsNext(subject []byte) bool { return hasPrefix(subject, nextPrefix) }

// IsGet reports whether a request asks for one message, whose answer is not JSON.
func IsGet(subject []byte) bool { return hasPrefix(subject, getPrefix) }

const getPrefix = apiPrefix + "DIRECT.GET."

// LeaderOfGet returns the leader of the only partition that a get reads. It returns false if there is no cluster, and for
// the requests that go to the stream's coordinator.
func (s *API) LeaderOfGet(subject []byte) (broker int32, ok bool) {
	if !IsGet(subject) {
		return 0, false
	}
	stream, _, _ := bytes.Cut(subject[len(getPrefix):], []byte("."))
	t := s.service.StreamTopic(string(stream))
	if t == nil {
		return 0, false
	}
	return streams.LeaderOfGets(t)
}

// Handle carries out a request and answers it.
func (s *API) Handle(ctx context.Context, r *Request) {
	if id, ok := strings.CutPrefix(r.Subject, streams.FlowPrefix); ok {
		if tokens := strings.Split(id, "."); len(tokens) == 3 {
			number, _ := strconv.Atoi(tokens[2]) // no request has the number 0
			s.streams.For(tokens[0]).FlowControl(r.Client, tokens[0], tokens[1], number)
		}
		return
	}
	if !bytes.HasPrefix(r.Reply, []byte(ownInbox)) {
		s.requests.Add(1)
	}
	memory := s.service.Budget().NewReservation(budget.Read)
	defer memory.Release()
	answer := s.dispatch(budget.NewContext(ctx, memory), r)
	if answer == nil || len(r.Reply) == 0 {
		return
	}
	if answer.Error != nil {
		s.errors.Add(1)
	}
	text, err := answer.encode()
	if err != nil {
		s.log.Error("an answer of the JetStream API cannot be written", "subject", r.Subject, "err", err)
		return
	}
	s.reply(r, nil, text)
}

// gatheredBytesMax limits an answer that waits for others. Larger ones could together exceed the connection's limit.
const gatheredBytesMax = 8 << 10

// reply sends a message to the reply subject of a request.
func (s *API) reply(r *Request, header, payload []byte) {
	scratch := caches.Get().(*live.Cache)
	defer caches.Put(scratch)
	m := r.Answer
	if m == nil || len(header)+len(payload) > gatheredBytesMax {
		m = new(live.Message)
	}
	m.Subject, m.Header, m.Payload = r.Reply, header, payload
	s.service.Reply(scratch, m)
	m.Payload = nil
}

var caches = sync.Pool{New: func() any { return new(live.Cache) }}

const answerTypePrefix = "io.nats.jetstream.api.v1."

// answer is the JSON of an answer: its type, an error or the fields of Body.
type answer struct {
	kind  string
	Error *streams.Fault
	Body  any // a struct
}

// encode returns JSON with the fields of Body beside the type. As a MarshalJSON method, its result would be parsed again.
func (a *answer) encode() ([]byte, error) {
	head := struct {
		Type  string         `json:"type"`
		Error *streams.Fault `json:"error,omitempty"`
	}{answerTypePrefix + a.kind + "_response", a.Error}
	text, err := json.Marshal(head)
	if err != nil || a.Error != nil || a.Body == nil {
		return text, err
	}
	body, err := json.Marshal(a.Body)
	if err != nil || len(body) <= len("{}") {
		return text, err
	}
	return append(append(text[:len(text)-1], ','), body[1:]...), nil
}

// split returns the tokens of a request's subject that select its handler, the others, and the stream among them.
func split(subject string) (group string, rest []string, stream string) {
	tokens := strings.Split(strings.TrimPrefix(subject, apiPrefix), ".")
	group = tokens[0]
	if len(tokens) > 1 && group != "DIRECT" {
		group += "." + tokens[1]
	}
	if len(tokens) > 2 && (group == "STREAM.MSG" || group == "CONSUMER.MSG" || group == "CONSUMER.DURABLE") {
		group += "." + tokens[2]
	}
	rest = tokens[min(strings.Count(group, ".")+1, len(tokens)):]
	switch h := handlers[group]; {
	case h.names == 0 || len(rest) < h.names:
		return group, rest, ""
	case group == "DIRECT":
		return group, rest, rest[1]
	}
	return group, rest, rest[0]
}

// GroupsOf returns the name by which service.Groups finds the broker for a request or an acknowledgement, and whether the
// request may create a stream or consumer. The name is empty if the subject has no stream.
func GroupsOf(subject []byte) (name string, creates bool) {
	if jetstream.IsAck(subject) {
		if d, ok := jetstream.ParseDelivery(subject); ok {
			name = service.AckGroups(&d)
		}
		return name, false
	}
	if id, ok := strings.CutPrefix(string(subject), streams.FlowPrefix); ok {
		stream, _, _ := strings.Cut(id, ".")
		return service.StreamGroups(stream), false
	}
	group, _, stream := split(string(subject))
	if stream == "" {
		return "", false
	}
	return service.StreamGroups(stream), strings.HasSuffix(group, ".CREATE") || group == "STREAM.UPDATE"
}

// dispatch returns the answer, or nil if the request is answered in another way.
func (s *API) dispatch(ctx context.Context, r *Request) *answer {
	group, rest, stream := split(r.Subject)
	h, ok := handlers[group]
	if !ok {
		hint := "it answers the requests for streams and consumers; trunkline has commands for the rest"
		if group == "STREAM.SNAPSHOT" || group == "STREAM.RESTORE" {
			hint = "use trunkline backup and trunkline restore, or a mirror to copy a stream from nats-server"
		}
		return &answer{kind: "system", Error: streams.Refused(r.Subject+" is", hint)}
	}
	if len(rest) < h.names {
		return &answer{kind: h.kind, Error: streams.ErrBadRequest}
	}
	body, err := h.handle(ctx, call{r, s, s.streams.For(stream), rest})
	if err == nil && body == nil {
		return nil
	}
	return &answer{kind: h.kind, Error: err, Body: body}
}

func (h handler) handle(ctx context.Context, c call) (any, *streams.Fault) {
	switch h.kind {
	case "stream_create", "stream_update", "stream_delete", "stream_purge", "stream_msg_delete",
		"consumer_create", "consumer_delete", "consumer_pause", "consumer_unpin", "consumer_reset":
		return streams.Change(c.Client, c.Subject, func() (any, *streams.Fault) { return h.run(c, ctx) })
	}
	return h.run(c, ctx)
}

// call is a request in progress.
type call struct {
	*Request
	api     *API
	streams *streams.Service
	names   []string // the tokens after those that select the handler
}

// parse parses the JSON of a request that may be empty.
func (c call) parse(into any) *streams.Fault {
	if len(c.Payload) > 0 && json.Unmarshal(c.Payload, into) != nil {
		return streams.ErrBadRequest
	}
	return nil
}

// status answers with a message that only has a status, and returns the result of a handler that has answered.
func (c call) status(text string) (any, *streams.Fault) {
	c.api.reply(c.Request, streams.Status(text), nil)
	return nil, nil
}

// handler carries out one kind of request. Its body counts only without a fault.
type handler struct {
	kind  string // of the answer
	names int    // tokens that must follow in the subject
	run   func(call, context.Context) (body any, _ *streams.Fault)
}

var handlers = map[string]handler{
	"INFO":                    {"account_info", 0, call.accountInfo},
	"STREAM.CREATE":           {"stream_create", 1, call.createStream},
	"STREAM.UPDATE":           {"stream_update", 1, call.updateStream},
	"STREAM.INFO":             {"stream_info", 1, call.streamInfo},
	"STREAM.NAMES":            {"stream_names", 0, call.streamNames},
	"STREAM.LIST":             {"stream_list", 0, call.streamList},
	"STREAM.DELETE":           {"stream_delete", 1, call.deleteStream},
	"STREAM.PURGE":            {"stream_purge", 1, call.purgeStream},
	"STREAM.MSG.GET":          {"stream_msg_get", 1, call.getMessage},
	"STREAM.MSG.DELETE":       {"stream_msg_delete", 1, call.deleteMessage},
	"DIRECT":                  {"stream_msg_get", 2, call.directGet},
	"CONSUMER.CREATE":         {"consumer_create", 1, call.createConsumer},
	"CONSUMER.DURABLE.CREATE": {"consumer_create", 2, call.createConsumer},
	"CONSUMER.INFO":           {"consumer_info", 2, call.consumerInfo},
	"CONSUMER.NAMES":          {"consumer_names", 1, call.consumerNames},
	"CONSUMER.LIST":           {"consumer_list", 1, call.consumerList},
	"CONSUMER.DELETE":         {"consumer_delete", 2, call.deleteConsumer},
	"CONSUMER.PAUSE":          {"consumer_pause", 2, call.pauseConsumer},
	"CONSUMER.UNPIN":          {"consumer_unpin", 2, call.unpinConsumer},
	"CONSUMER.RESET":          {"consumer_reset", 2, call.resetConsumer},
	"CONSUMER.MSG.NEXT":       {"consumer_next", 2, call.next},
}

// success is the answer to a request that was carried out.
type success struct {
	Success bool `json:"success"`
}

// limits are those of an account: there are none.
type limits struct {
	MaxMemory          int  `json:"max_memory"`
	MaxStorage         int  `json:"max_storage"`
	MaxStreams         int  `json:"max_streams"`
	MaxConsumers       int  `json:"max_consumers"`
	MaxAckPending      int  `json:"max_ack_pending"`
	MemoryMaxStream    int  `json:"memory_max_stream_bytes"`
	StorageMaxStream   int  `json:"storage_max_stream_bytes"`
	MaxBytesIsRequired bool `json:"max_bytes_required"`
}

// accountInfo answers INFO.
func (c call) accountInfo(ctx context.Context) (any, *streams.Fault) {
	u, fault := c.streams.Usage(ctx, c.Client)
	return struct {
		Memory          int64    `json:"memory"`
		Storage         int64    `json:"storage"`
		ReservedMemory  int64    `json:"reserved_memory"`
		ReservedStorage int64    `json:"reserved_storage"`
		Streams         int      `json:"streams"`
		Consumers       int      `json:"consumers"`
		Limits          limits   `json:"limits"`
		API             apiCalls `json:"api"`
	}{Storage: u.Bytes, Streams: u.Streams, Consumers: u.Consumers, Limits: limits{-1, -1, -1, -1, -1, -1, -1, false}, API: c.api.calls()}, fault
}

func (s *API) calls() apiCalls {
	return apiCalls{jetstream.APILevel, s.requests.Load(), s.errors.Load()}
}

// listRequest selects a page of streams or consumers.
type listRequest struct {
	Offset  int    `json:"offset"`
	Subject string `json:"subject"`
}

// page is the part of a list that an answer contains.
type page struct {
	Total  int `json:"total"`
	Offset int `json:"offset"`
	Limit  int `json:"limit"`
}

const (
	namesLimit = 1024 // names in an answer
	listLimit  = 256  // descriptions in an answer
)

// cut returns the elements of a page.
func cut[T any](all []T, offset, limit int) (page, []T) {
	p := page{len(all), min(max(offset, 0), len(all)), limit}
	return p, append([]T{}, all[p.Offset:min(p.Offset+limit, len(all))]...)
}
