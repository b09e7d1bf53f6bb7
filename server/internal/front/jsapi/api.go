// Package jsapi answers the requests of JetStream's API, $JS.API.>, so that programs for JetStream work with topics. A
// stream is a topic that records subjects, and a consumer is a consumer group that shares records.
//
// Requests arrive through Service.Handle, and answers go to their reply subjects. Everything is done by packages admin,
// broker and groups; this package translates. It refuses what topics and groups cannot do, with JetStream's own errors.
package jsapi

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Options are what a Service works with.
type Options struct {
	Broker   *broker.Broker
	Admin    *admin.Service
	Groups   *groups.Coordinator
	Subjects *subjectindex.Set
	Live     *live.Router
	Logger   *slog.Logger
}

// Service answers requests for one term of the groups' coordinator. It is safe for concurrent use.
type Service struct {
	Options
	requests, errors atomic.Int64

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	tasks  taskset.Set

	joining     sync.Mutex // held while a courier joins its group
	making      sync.Mutex // held while a consumer of a work queue is created
	altering    sync.Mutex // held while a storedStream is replaced
	advisories  advisories
	lastCourier atomic.Uint64
	pushWake    chan struct{} // one element: there are new push consumers

	mu       sync.Mutex
	couriers map[consumerID]*courier   // of consumers whose clients want messages
	pushes   map[consumerID]pushConfig // of all push consumers
}

// New returns a service.
func New(o Options) *Service {
	s := &Service{Options: o, couriers: make(map[consumerID]*courier), pushes: make(map[consumerID]pushConfig), pushWake: make(chan struct{}, 1)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.advisories.wake = make(chan struct{}, 1)
	s.Groups.SetStreams(s)
	for _, task := range []func(){s.keepLimits, s.runPushes, s.sendAdvisories} {
		s.tasks.Go(func() {
			select {
			case <-s.Groups.Loaded(): // in a cluster, one broker does this for all
				task()
			case <-s.ctx.Done():
			}
		})
	}
	return s
}

// Close ends the background work. Groups must be closed after it.
func (s *Service) Close() {
	s.cancel()
	s.tasks.Close() // no more couriers join
	s.mu.Lock()
	for _, c := range s.pushes {
		s.Live.Watch(c.DeliverSubject, nil)
	}
	all := slices.Collect(maps.Values(s.couriers))
	s.mu.Unlock()
	select {
	case <-s.Groups.Replaced(): // courier.Moved ends them, with a status for their clients
	default:
		for _, c := range all {
			c.stop()
		}
	}
}

// Request is a message to a subject of the API. Its slices are valid during Handle.
type Request struct {
	Subject string
	Reply   []byte
	Payload []byte
	From    live.Receiver // the output of the connection
	Remote  bool          // the client is connected to another broker
}

const (
	apiPrefix  = "$JS.API."
	nextPrefix = apiPrefix + "CONSUMER.MSG.NEXT."
	flowPrefix = "$JS.FC."
)

// IsAPI reports whether a message to subject is for Handle.
func IsAPI(subject []byte) bool {
	return hasPrefix(subject, apiPrefix) || hasPrefix(subject, flowPrefix)
}

func hasPrefix(subject []byte, prefix string) bool {
	return len(subject) >= len(prefix) && string(subject[:len(prefix)]) == prefix
}

// IsNext reports whether a request asks a consumer for messages. It need not wait for earlier publishes.
func IsNext(subject string) bool { return strings.HasPrefix(subject, nextPrefix) }

// Handle carries out a request and answers it.
func (s *Service) Handle(ctx context.Context, r *Request) {
	if id, ok := strings.CutPrefix(r.Subject, flowPrefix); ok {
		s.flowControl(id)
		return
	}
	s.requests.Add(1)
	tokens := strings.Split(strings.TrimPrefix(r.Subject, apiPrefix), ".")
	answer := s.dispatch(ctx, tokens, r)
	if answer == nil || len(r.Reply) == 0 {
		return
	}
	if answer.Error != nil {
		s.errors.Add(1)
	}
	text, err := json.Marshal(answer)
	if err != nil {
		s.Logger.Error("an answer of JetStream's API cannot be written", "subject", r.Subject, "err", err)
		return
	}
	s.reply(string(r.Reply), nil, text)
}

// HandleLater works like Handle, but does not block. The slices of r must stay valid.
func (s *Service) HandleLater(r *Request) { s.tasks.Go(func() { s.Handle(s.ctx, r) }) }

// NextSubject returns the subject of requests for a consumer's messages.
func NextSubject(stream, consumer string) string { return nextPrefix + stream + "." + consumer }

// reply sends a message to a reply subject.
func (s *Service) reply(to string, header, payload []byte) int {
	return s.Live.PublishOnce(&live.Cache{}, &live.Message{Subject: []byte(to), Header: header, Payload: payload})
}

// fault is an error as JetStream's clients know it.
type fault struct {
	Code        int    `json:"code"`
	ErrCode     int    `json:"err_code"`
	Description string `json:"description"`
}

func newFault(code, errCode int, description string) *fault {
	return &fault{code, errCode, description}
}

// refused returns the error for a feature that topics and groups do not have.
func refused(what, hint string) *fault {
	return newFault(400, codeInvalidConfig, what+" not offered by this server; "+hint)
}

func faultOf(e *errcode.Error) *fault {
	r := jetstream.Refuse(e)
	return newFault(r.HTTP, r.ErrCode, string(e.Code)+": "+e.Text())
}

// JetStream's error codes that this package uses.
const (
	codeBadRequest      = 10003
	codeNoConsumer      = 10014
	codeInvalidJSON     = 10025
	codeNoMessage       = 10037
	codeInvalidConfig   = 10052
	codeNameMismatch    = 10056
	codeStreamExists    = 10058
	codeNoStream        = 10059
	codeOverlap         = 10065
	codeReplicas        = 10074
	codeInvalidConsumer = 10012
)

var (
	errNoStream   = newFault(404, codeNoStream, "stream not found")
	errNoConsumer = newFault(404, codeNoConsumer, "consumer not found")
	errNoMessage  = newFault(404, codeNoMessage, "no message found")
	errBadRequest = newFault(400, codeBadRequest, "bad request")
)

// answer is the JSON of an answer: its type, an error or the fields of Body.
type answer struct {
	kind  string
	Error *fault
	Body  any // a struct
}

// MarshalJSON puts the fields of Body beside the type.
func (a *answer) MarshalJSON() ([]byte, error) {
	head := struct {
		Type  string `json:"type"`
		Error *fault `json:"error,omitempty"`
	}{"io.nats.jetstream.api.v1." + a.kind + "_response", a.Error}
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

// dispatch returns the answer, or nil if the request is answered in another way.
func (s *Service) dispatch(ctx context.Context, tokens []string, r *Request) *answer {
	group := tokens[0]
	if len(tokens) > 1 && group != "DIRECT" {
		group += "." + tokens[1]
	}
	if len(tokens) > 2 && (group == "STREAM.MSG" || group == "CONSUMER.MSG" || group == "CONSUMER.DURABLE") {
		group += "." + tokens[2]
	}
	rest := tokens[min(strings.Count(group, ".")+1, len(tokens)):]
	h, ok := handlers[group]
	if !ok {
		return &answer{kind: "system", Error: refused(r.Subject+" is", "it answers the requests for streams and consumers; trunkline has commands for the rest")}
	}
	if len(rest) < h.names {
		return &answer{kind: h.kind, Error: errBadRequest}
	}
	body, err := h.run(s, ctx, rest, r)
	if err == nil && body == nil {
		return nil
	}
	return &answer{kind: h.kind, Error: err, Body: body}
}

// handler carries out one kind of request.
type handler struct {
	kind  string // of the answer
	names int    // tokens that must follow in the subject
	run   func(s *Service, ctx context.Context, names []string, r *Request) (any, *fault)
}

var handlers map[string]handler

func init() { // a variable's initial value cannot refer to itself
	handlers = map[string]handler{
		"INFO":                    {"account_info", 0, (*Service).accountInfo},
		"STREAM.CREATE":           {"stream_create", 1, (*Service).createStream},
		"STREAM.UPDATE":           {"stream_update", 1, (*Service).updateStream},
		"STREAM.INFO":             {"stream_info", 1, (*Service).streamInfo},
		"STREAM.NAMES":            {"stream_names", 0, (*Service).streamNames},
		"STREAM.LIST":             {"stream_list", 0, (*Service).streamList},
		"STREAM.DELETE":           {"stream_delete", 1, (*Service).deleteStream},
		"STREAM.PURGE":            {"stream_purge", 1, (*Service).purgeStream},
		"STREAM.MSG.GET":          {"stream_msg_get", 1, (*Service).getMessage},
		"STREAM.MSG.DELETE":       {"stream_msg_delete", 1, (*Service).deleteMessage},
		"DIRECT":                  {"stream_msg_get", 2, (*Service).directGet},
		"CONSUMER.CREATE":         {"consumer_create", 1, (*Service).createConsumer},
		"CONSUMER.DURABLE.CREATE": {"consumer_create", 2, (*Service).createConsumer},
		"CONSUMER.INFO":           {"consumer_info", 2, (*Service).consumerInfo},
		"CONSUMER.NAMES":          {"consumer_names", 1, (*Service).consumerNames},
		"CONSUMER.LIST":           {"consumer_list", 1, (*Service).consumerList},
		"CONSUMER.DELETE":         {"consumer_delete", 2, (*Service).deleteConsumer},
		"CONSUMER.MSG.NEXT":       {"consumer_next", 2, (*Service).next},
	}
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
func (s *Service) accountInfo(ctx context.Context, _ []string, _ *Request) (any, *fault) {
	info := struct {
		Memory          int64    `json:"memory"`
		Storage         int64    `json:"storage"`
		ReservedMemory  int64    `json:"reserved_memory"`
		ReservedStorage int64    `json:"reserved_storage"`
		Streams         int      `json:"streams"`
		Consumers       int      `json:"consumers"`
		Limits          limits   `json:"limits"`
		API             apiCalls `json:"api"`
	}{Limits: limits{-1, -1, -1, -1, -1, -1, -1, false}, API: apiCalls{s.requests.Load(), s.errors.Load()}}
	for _, t := range s.Broker.Topics() {
		info.Streams++
		for _, p := range extents(ctx, t) {
			info.Storage += p.bytes
		}
	}
	all, err := s.Groups.List(ctx)
	if err != nil {
		return nil, faultOf(err)
	}
	for _, g := range all.Groups {
		if strings.Contains(g.Name, ":") {
			info.Consumers++
		}
	}
	return info, nil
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
