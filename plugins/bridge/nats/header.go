package nats

import (
	"encoding/base64"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	natsgo "github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Headers that a bridge adds.
const (
	// headerPath lists the bridges that a message has passed, and where it was before each: "BRIDGE/PLACE, …".
	headerPath    = bridging.PathHeader
	headerSubject = jetstream.SubjectHeader
	headerID      = jetstream.IDHeader
)

// Headers that stand for fields of a record, as in HPUB.
const (
	headerKey       = "Key"
	headerKeyBase64 = "Key-Base64"
	headerNull      = "Null-Value"
)

// natsPrefix begins the headers that are instructions to a NATS server.
const natsPrefix = "Nats-"

// hasPassed reports whether a path contains the bridge.
func hasPassed(path, self string) bool {
	for hop := range strings.SplitSeq(path, ", ") {
		if rest, ok := strings.CutPrefix(hop, self); ok && strings.HasPrefix(rest, "/") {
			return true
		}
	}
	return false
}

// placeOf returns where a message was before its last hop, or "" if that bridge has none of these names.
func placeOf(path string, aliases ...string) string {
	name, place, _ := strings.Cut(path[strings.LastIndexByte(path, ' ')+1:], "/")
	if !slices.Contains(aliases, name) {
		return ""
	}
	return place
}

// recorder turns NATS messages into records. Only one goroutine at a time may use it.
type recorder struct {
	topic, key *bridge.Template
	fixed      string // name of the topic; empty if it depends on the message
	self       string // the bridge in paths
	buf        []byte // memory of the record's key and headers
	record     trunkline.Message
	names      []string
	hopBytes   int // length of the last hop in the record's path
}

func newRecorder(in *bridge.Import) (*recorder, error) {
	topic, err := in.Topic()
	if err != nil {
		return nil, err
	}
	key, err := in.KeyTemplate()
	if err != nil {
		return nil, err
	}
	fixed, _ := topic.Fixed()
	return &recorder{topic: topic, key: key, fixed: fixed, buf: []byte{}}, nil // with a nil buf, an empty key would be none
}

// source is a message as it came from NATS.
type source struct {
	subject  string
	header   natsgo.Header
	data     []byte
	time     time.Time
	stream   string // empty for a core message
	sequence uint64
	again    bool // the server has refused this core message once, or this message of a stream was acknowledged before
}

// topicOf returns the topic for a message.
func (r *recorder) topicOf(m *source) string {
	if r.fixed != "" {
		return r.fixed
	}
	return string(r.topic.Expand(nil, m.values()))
}

func (m *source) values() bridge.Values {
	return bridge.Values{Subject: m.subject, Header: m.header.Get}
}

// convert returns the record for a message. It is valid until the next call.
func (r *recorder) convert(m *source) *trunkline.Message {
	r.buf = r.buf[:0]
	out := &r.record
	out.Key, out.Value, out.Timestamp, out.Headers = nil, m.data, m.time, out.Headers[:0]
	if out.Value == nil {
		out.Value = []byte{}
	}
	if len(m.header) > 0 {
		r.copyHeaders(m.header)
	}
	switch {
	case r.key != nil:
		start := len(r.buf)
		r.buf = r.key.Expand(r.buf, m.values())
		out.Key = r.buf[start:len(r.buf):len(r.buf)]
	case out.Key == nil:
		out.Key = r.bytes(m.subject)
	}
	r.add(headerSubject, m.subject)
	start := len(r.buf)
	if m.stream != "" {
		r.buf = strconv.AppendUint(append(append(r.buf, m.stream...), ':'), m.sequence, 10)
	} else {
		r.buf = append(r.buf, "core"...)
	}
	place := r.buf[start:len(r.buf):len(r.buf)]
	if m.stream != "" && m.header.Get(headerID) == "" {
		out.Headers = append(out.Headers, trunkline.Header{Name: headerID, Value: place})
	}
	start = len(r.buf)
	if before := m.path(); before != "" {
		r.buf = append(append(r.buf, before...), ", "...)
	}
	r.buf = append(append(append(r.buf, r.self...), '/'), place...)
	r.hopBytes = len(r.self) + 1 + len(place)
	out.Headers = append(out.Headers, trunkline.Header{Name: headerPath, Value: r.buf[start:len(r.buf):len(r.buf)]})
	return out
}

// copyHeaders adds a message's own headers, in the order of their names, and takes the record's fields from them.
func (r *recorder) copyHeaders(header natsgo.Header) {
	r.names = slices.AppendSeq(r.names[:0], maps.Keys(header))
	slices.Sort(r.names)
	for _, name := range r.names {
		for _, value := range header[name] {
			switch name {
			case headerPath, headerSubject:
			case headerKey:
				r.record.Key = r.bytes(value)
			case headerKeyBase64:
				if key, err := base64.StdEncoding.DecodeString(value); err == nil {
					r.record.Key = key
				}
			case headerNull:
				if value == "true" && len(r.record.Value) == 0 {
					r.record.Value = nil
				}
			default:
				r.add(name, value)
			}
		}
	}
}

// bytes returns a copy of s in the recorder's memory.
func (r *recorder) bytes(s string) []byte {
	start := len(r.buf)
	r.buf = append(r.buf, s...)
	return r.buf[start:len(r.buf):len(r.buf)]
}

func (r *recorder) add(name, value string) {
	r.record.Headers = append(r.record.Headers, trunkline.Header{Name: name, Value: r.bytes(value)})
}

// addHeader adds a record's header to a message. It omits a name that NATS cannot carry. A value that would not arrive
// unchanged goes under <name>-Base64, as the server sends it to its own subscribers.
func addHeader(to natsgo.Header, h *trunkline.Header) {
	name, value := h.Name, string(h.Value)
	if !line.IsHeaderName([]byte(name)) {
		return
	}
	if strings.ContainsAny(value, "\r\n") || strings.Trim(value, " \t\v\f") != value || !utf8.ValidString(value) {
		name, value = name+"-Base64", base64.StdEncoding.EncodeToString(h.Value)
	}
	to[name] = append(to[name], value)
}

// keyHeader returns the header that contains a record's key, as the server writes it to NATS clients.
func keyHeader(key []byte) (name, value string) {
	text := string(key)
	clean := strings.TrimSpace(text) == text && !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c == 0x7f || c == '\uFFFD' })
	if clean {
		return headerKey, text
	}
	return headerKeyBase64, base64.StdEncoding.EncodeToString(key)
}
