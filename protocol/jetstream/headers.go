package jetstream

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// JetStream's codes for headers that a stream does not allow, and for expectations that are not met.
const (
	codeBadRequest        = 10003
	codeWrongStream       = 10060
	codeWrongLastID       = 10070
	codeWrongLastSequence = 10071
	codeFailed            = 10077
	codeRollupFailed      = 10111
	codeTTLInvalid        = 10165
	codeTTLDisabled       = 10166
	codeCounterDisabled   = 10168
	codeBatchDisabled     = 10174
	codeScheduleDisabled  = 10188
)

// headerPrefix begins every header that JetStream reads.
var headerPrefix = []byte("Nats-")

// IDHeader is the header with the id of a record, by which duplicates are found.
const IDHeader = "Nats-Msg-Id"

// The headers that every schedule has. The name of each further one begins with ScheduleHeader.
const (
	ScheduleHeader       = "Nats-Schedule"
	ScheduleTargetHeader = "Nats-Schedule-Target"
)

// EnableSchedules is the hint for a schedule without a stream that allows it.
const EnableSchedules = "run trunkline schedule enable STREAM SUBJECT, or set it with $JS.API.STREAM.CREATE or UPDATE"

const (
	scheduleHeaders    = ScheduleHeader + "*"
	expectationHeaders = "Nats-Expected-*"
	streamHeader       = "Nats-Expected-Stream"
	lastSequenceHeader = "Nats-Expected-Last-Sequence"
	lastIDHeader       = "Nats-Expected-Last-Msg-Id"

	subjectSequenceHeader = "Nats-Expected-Last-Subject-Sequence"
	expectedSubjectHeader = "Nats-Expected-Last-Subject-Sequence-Subject"
)

// asking lists the headers that request a feature that this server or the topic lacks. A name that ends in * is a prefix.
var asking = []struct {
	name    string
	errCode int
	what    string
}{
	{subjectSequenceHeader + "*", codeBadRequest, "an expectation about a subject needs a topic that records subjects"},
	{expectationHeaders, codeBadRequest, "this Nats-Expected header is not supported yet"},
	{TTLHeader, codeTTLDisabled, "a time to live for each record needs a stream that allows it"},
	{RollupHeader, codeBadRequest, "rollup needs a stream that allows it"},
	{batchHeaders, codeBatchDisabled, "an atomic batch needs a NATS library, and a subject of a stream with allow_atomic"},
	{scheduleHeaders, codeScheduleDisabled, "a schedule needs a subject of a stream with allow_msg_schedules"},
	{"Nats-Incr", codeCounterDisabled, "counters are not supported yet"},
}

// Conditions are the conditions under which a record is stored. They are headers of the record. A header without a
// value states no condition.
type Conditions struct {
	ID           []byte // the record is not stored if a recent one has the same id
	Stream       []byte // name of the stream, see AppendStream
	LastID       []byte // id of the last record in the stream
	LastSequence []byte // decimal sequence number of the last record in the stream; 0 for an empty one
	// LastOfSubject is like LastSequence for the records of Subject, or else for those of the record's own subject.
	LastOfSubject, Subject []byte
}

// Any reports whether there are conditions.
func (c *Conditions) Any() bool { return len(c.ID) > 0 || c.Expects() }

// Expects reports whether there are conditions other than ID.
func (c *Conditions) Expects() bool {
	return len(c.Stream) > 0 || len(c.LastID) > 0 || len(c.LastSequence) > 0 || len(c.LastOfSubject) > 0
}

// ReadConditions sets c from the headers of a record, which c then refers to. It refuses a record whose headers
// request a JetStream feature that this server lacks, and allocates only for a refusal.
func ReadConditions(r *record.Record, c *Conditions) (Refusal, bool) {
	return ReadStreamConditions(r, c, nil)
}

// ReadStreamConditions is ReadConditions for a stream. Unless stream is nil, it also accepts expectations about subjects,
// and the headers that the stream allows.
func ReadStreamConditions(r *record.Record, c *Conditions, stream *Allowed) (Refusal, bool) {
	*c = Conditions{}
	for i := range r.Headers {
		h := &r.Headers[i]
		if !bytes.HasPrefix(h.Key, headerPrefix) {
			continue
		}
		if name := string(h.Key); stream != nil && (name == RollupHeader || name == TTLHeader) {
			if err := stream.check(h); err != nil {
				return Refuse(err), true
			}
			continue
		}
		if stream != nil && (stream.Batches && means(batchHeaders, h.Key) || stream.Schedules && means(scheduleHeaders, h.Key)) {
			continue
		}
		if field := c.field(h.Key); field != nil && (stream != nil || field != &c.LastOfSubject && field != &c.Subject) {
			if *field == nil { // of several headers with the same name, JetStream reads the first one
				*field = h.Value
			}
			continue
		}
		for _, a := range asking {
			if !means(a.name, h.Key) {
				continue
			}
			e := errcode.New(errcode.NotSupported, a.what, "publish without the header "+string(h.Key))
			if a.name == scheduleHeaders && slices.ContainsFunc(r.Headers, isSchedulePattern) { // otherwise it may be a due message
				e.Hint = EnableSchedules
			}
			return Refusal{HTTP: 400, ErrCode: a.errCode, Err: e}, true
		}
	}
	return Refusal{}, false
}

func isSchedulePattern(h record.Header) bool { return string(h.Key) == ScheduleHeader }

// ConditionHeader returns the name of a header that makes storing a record depend on other records, or nil.
func ConditionHeader(r *record.Record) []byte {
	for _, h := range r.Headers {
		if means(IDHeader, h.Key) || means(expectationHeaders, h.Key) || means(batchHeaders, h.Key) {
			return h.Key
		}
	}
	return nil
}

// field returns the field for a header, or nil.
func (c *Conditions) field(name []byte) *[]byte {
	switch string(name) {
	case IDHeader:
		return &c.ID
	case streamHeader:
		return &c.Stream
	case lastSequenceHeader:
		return &c.LastSequence
	case lastIDHeader:
		return &c.LastID
	case subjectSequenceHeader:
		return &c.LastOfSubject
	case expectedSubjectHeader:
		return &c.Subject
	}
	return nil
}

func means(pattern string, name []byte) bool {
	if n := len(pattern) - 1; pattern[n] == '*' {
		return len(name) >= n && string(name[:n]) == pattern[:n]
	}
	return string(name) == pattern
}

// CheckStream returns an error if the conditions cannot be met by a topic. The conditions on the last record are
// checked when the record gets its offset.
func (c *Conditions) CheckStream(topic string, partitions int) *errcode.Error {
	if partitions > 1 {
		return errcode.New(errcode.NotSupported,
			fmt.Sprintf("topic %s has %d partitions, and so no last record that a Nats-Expected header could mean", topic, partitions),
			"publish without the header, or to a topic with one partition")
	}
	if stream := AppendStream(nil, topic); len(c.Stream) > 0 && !bytes.Equal(c.Stream, stream) {
		return expectation(codeWrongStream, fmt.Sprintf("the stream is %s, not %.64q", stream, c.Stream), "correct "+streamHeader)
	}
	return nil
}

// Next returns the offset that the record must get according to LastSequence. It returns -1 if any offset will do.
func (c *Conditions) Next() (record.Offset, *errcode.Error) {
	if _, ok := parseSequence(c.LastOfSubject); !ok && len(c.LastOfSubject) > 0 {
		return 0, errcode.New(errcode.BadHeaders, fmt.Sprintf("%.64q in %s is not a sequence number", c.LastOfSubject, subjectSequenceHeader),
			"send the seq of the subject's last message, or 0 if it has none")
	}
	for token := range bytes.SplitSeq(c.Subject, []byte{'.'}) {
		if t := string(token); t == "*" || t == ">" {
			return 0, errcode.New(errcode.NotSupported, "a wildcard in "+expectedSubjectHeader+" is not supported by this server", "name one subject")
		}
	}
	if len(c.LastSequence) == 0 {
		return -1, nil
	}
	n, err := strconv.ParseInt(string(c.LastSequence), 10, 64)
	if err != nil || n < 0 {
		return 0, errcode.New(errcode.BadHeaders, fmt.Sprintf("%.64q in %s is not a sequence number", c.LastSequence, lastSequenceHeader),
			"send the seq of the last acknowledgement, or 0 for an empty stream")
	}
	return record.Offset(n), nil // the first record has offset 0 and sequence number 1
}

func parseSequence(text []byte) (n record.Offset, ok bool) {
	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + record.Offset(c-'0')
	}
	return n, len(text) > 0 && len(text) <= 18
}

// ExpectedOfSubject returns the offset that a stored record of a topic expects of the last message of a subject; -1: it
// has no message. The subject is nil if the record expects nothing of one.
func ExpectedOfSubject(r *record.Record, topic string) (subject []byte, last record.Offset) {
	var c Conditions
	for i := len(r.Headers) - 1; i >= 0; i-- {
		if field := c.field(r.Headers[i].Key); field != nil {
			*field = r.Headers[i].Value
		}
	}
	n, ok := parseSequence(c.LastOfSubject)
	switch {
	case !ok:
		return nil, 0
	case len(c.Subject) > 0:
		return c.Subject, n - 1
	}
	return Subject(r, topic), n - 1
}

// number is JetStream's err_code for an error whose Code stands for several of them.
type number int

func (n number) Error() string { return "JetStream error " + strconv.Itoa(int(n)) }

// Number returns JetStream's err_code for an error whose Code stands for several of them, or 0.
func Number(e *errcode.Error) int {
	n, _ := errors.AsType[number](e.Err)
	return int(n)
}

// WithNumber returns e with what Number has returned for it at another broker.
func WithNumber(e *errcode.Error, n int) *errcode.Error {
	if n != 0 {
		e.Err = number(n)
	}
	return e
}

func expectation(n number, what, hint string) *errcode.Error {
	return errcode.Wrap(errcode.ExpectationFailed, n, what, hint)
}

// WrongLastSequence is the error for a record that would get the offset next, and not the expected one.
func WrongLastSequence(next record.Offset) *errcode.Error {
	return expectation(codeWrongLastSequence, fmt.Sprintf("the last sequence number is %d", next),
		"read what was published meanwhile, then correct "+lastSequenceHeader)
}

// WrongLastID is the error for a record that would follow a record with another id than expected.
func WrongLastID() *errcode.Error {
	return expectation(codeWrongLastID, "the last record has another "+IDHeader,
		"read what was published meanwhile, then correct "+lastIDHeader)
}
