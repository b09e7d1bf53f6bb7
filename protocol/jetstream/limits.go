package jetstream

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Headers that remove messages.
const (
	RollupHeader = "Nats-Rollup"
	TTLHeader    = "Nats-TTL"
	markerHeader = "Nats-Marker-Reason"
)

// Rollup names the earlier messages that a message removes. The empty one removes none.
type Rollup string

// The values of RollupHeader.
const (
	RollupSubject Rollup = "sub"
	RollupAll     Rollup = "all"
)

func parseRollup(text []byte) Rollup {
	for _, r := range [...]Rollup{RollupSubject, RollupAll} {
		if bytes.EqualFold(text, []byte(r)) {
			return r
		}
	}
	return ""
}

// Never is the time to live of a message that does not expire.
const Never time.Duration = -1

// parseTTL parses "never", a duration of at least a second, or a number of seconds. 0 is no time to live.
func parseTTL(text []byte) (_ time.Duration, ok bool) {
	if bytes.EqualFold(text, []byte("never")) {
		return Never, true
	}
	if n := len(text); n > 0 && text[n-1] <= '9' {
		seconds, err := strconv.ParseUint(string(text), 10, 32)
		return time.Duration(seconds) * time.Second, err == nil
	}
	d, err := time.ParseDuration(string(text))
	return d, len(text) == 0 || err == nil && d >= time.Second
}

// IsTTL reports whether a text is empty, or a valid value of TTLHeader.
func IsTTL(text []byte) bool {
	_, ok := parseTTL(text)
	return ok
}

// Allowed says which of these headers a stream allows.
type Allowed struct {
	Rollups   bool `json:"rollups,omitempty"`
	TTLs      bool `json:"ttls,omitempty"`
	Schedules bool `json:"schedules,omitempty"`
	Batches   bool `json:"-"` // the headers of atomic batches, which have no effect once they are stored
}

// check returns an error if the stream does not allow a header, or if its value is invalid.
func (a Allowed) check(h *record.Header) *errcode.Error {
	switch string(h.Key) {
	case RollupHeader:
		if !a.Rollups {
			return errcode.Wrap(errcode.NotSupported, number(codeRollupFailed), "rollup not permitted",
				"set allow_rollup_hdrs in the stream, or publish without "+RollupHeader)
		} else if parseRollup(h.Value) == "" {
			return errcode.Wrap(errcode.BadHeaders, number(codeRollupFailed), fmt.Sprintf("rollup value invalid: %.64q", h.Value), "send sub or all")
		}
	case TTLHeader:
		if !a.TTLs {
			return errcode.Wrap(errcode.NotSupported, number(codeTTLDisabled), "per-message TTL is disabled",
				"set allow_msg_ttl in the stream, or publish without "+TTLHeader)
		} else if _, ok := parseTTL(h.Value); !ok {
			return errcode.Wrap(errcode.BadHeaders, number(codeTTLInvalid), fmt.Sprintf("invalid per-message TTL %.64q", h.Value), "send at least 1s, or never")
		}
	}
	return nil
}

// Stored is what the limits of a stream need of a stored record.
type Stored struct {
	Subject []byte
	Rollup  Rollup
	TTL     time.Duration // 0: none
	Marker  bool          // it reports a removal, so no marker follows when it expires

	header, payload int // sizes as published
}

// ReadStored describes a record of a topic. It ignores headers that are not allowed or invalid.
func ReadStored(r *record.Record, topic []byte, allowed Allowed) Stored {
	m := Stored{Subject: topic, payload: len(r.Value)}
	subject, at := findSubject(r)
	if len(subject) > 0 {
		m.Subject = subject
	}
	if r.Key != nil && !bytes.Equal(r.Key, subject) {
		m.header = len("Key: \r\n") + len(r.Key)
	}
	for i := len(r.Headers) - 1; i >= 0; i-- { // of several headers with the same name, the first one counts
		if i == at {
			continue
		}
		h := &r.Headers[i]
		m.header += len(h.Key) + len(": \r\n") + len(h.Value)
		switch name := string(h.Key); {
		case name == RollupHeader && allowed.Rollups:
			m.Rollup = parseRollup(h.Value)
		case name == TTLHeader && allowed.TTLs:
			if ttl, ok := parseTTL(h.Value); ok {
				m.TTL = ttl
			}
		case name == markerHeader, name == "KV-Operation" && string(h.Value) == "PURGE":
			m.Marker = true
		}
	}
	if m.header > 0 {
		m.header += len("NATS/1.0\r\n\r\n")
	}
	return m
}

// Size returns the bytes with which JetStream counts the message, in its file store or in memory.
func (m *Stored) Size(inMemory bool) int {
	n := len(m.Subject) + m.header + m.payload
	switch {
	case inMemory:
		return n + 16
	case m.header > 0:
		return n + 34
	}
	return n + 30
}

// Marker returns the record that follows when the last message of a subject has expired. It expires itself after ttl.
func Marker(subject []byte, ttl time.Duration, now int64) record.Record {
	r := record.Record{Timestamp: now, Value: []byte{}, Headers: []record.Header{
		{Key: []byte(markerHeader), Value: []byte("MaxAge")}, {Key: []byte(TTLHeader), Value: []byte(ttl.String())},
		{Key: []byte(RollupHeader), Value: []byte(RollupSubject)},
	}}
	SetSubject(&r, subject)
	return r
}

// Full is the error for a message that a stream with "discard":"new" has no room for. what is the unit of the limit.
func Full(what string) *errcode.Error {
	return errcode.New(errcode.StreamFull, "maximum "+what+" exceeded", "remove messages from the stream, or raise its limit")
}

// Sealed is the error for a change of a sealed stream.
func Sealed() *errcode.Error {
	return errcode.New(errcode.StreamSealed, "invalid operation on sealed stream", "use another stream")
}

const wrongLastText = "wrong last sequence: "

// WrongLastOfSubject is the error for a record whose subject ends at another offset than expected; -1: it has no message.
func WrongLastOfSubject(last record.Offset) *errcode.Error {
	return expectation(codeWrongLastSequence, fmt.Sprint(wrongLastText, int64(last+1)), "read the subject's last message, then correct "+subjectSequenceHeader)
}
