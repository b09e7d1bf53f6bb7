// Package errcode is the one table of what can go wrong on the wire: every code a client can meet, what it means
// for the request it answers, and how it maps onto JetStream's numbers. Codes are appended, never renamed.
//
// An Error travels inside the server as a Go error and leaves it as "-ERR CODE 'what happened; what to do'".
package errcode

import (
	"errors"
	"strings"
	"unicode"
)

// Code is a stable word of the line protocol, such as "BAD_ARGS".
type Code string

// The codes of protocol version 1, in the order in which they were added.
const (
	BadVerb                Code = "BAD_VERB"
	BadArgs                Code = "BAD_ARGS"
	BadSize                Code = "BAD_SIZE"
	LineTooLong            Code = "LINE_TOO_LONG"
	BadJSON                Code = "BAD_JSON"
	BadAddress             Code = "BAD_ADDRESS"
	BadName                Code = "BAD_NAME"
	NameCollision          Code = "NAME_COLLISION"
	BadHeaders             Code = "BAD_HEADERS"
	BadBatch               Code = "BAD_BATCH"
	BadSetting             Code = "BAD_SETTING"
	UnknownTopic           Code = "UNKNOWN_TOPIC"
	TopicExists            Code = "TOPIC_EXISTS"
	TopicDeleted           Code = "TOPIC_DELETED"
	UnknownPartition       Code = "UNKNOWN_PARTITION"
	NotSupported           Code = "NOT_SUPPORTED"
	TooLarge               Code = "TOO_LARGE"
	OffsetOutOfRange       Code = "OFFSET_OUT_OF_RANGE"
	Corrupt                Code = "CORRUPT"
	StorageFull            Code = "STORAGE_FULL"
	StorageUnavailable     Code = "STORAGE_UNAVAILABLE"
	StorageUnknown         Code = "STORAGE_UNKNOWN"
	Timeout                Code = "TIMEOUT"
	PartitionerUnavailable Code = "PARTITIONER_UNAVAILABLE"
	PlanStale              Code = "PLAN_STALE"
	MetadataUnavailable    Code = "METADATA_UNAVAILABLE"
	LimitExceeded          Code = "LIMIT_EXCEEDED"
	SlowConsumer           Code = "SLOW_CONSUMER"
	ShuttingDown           Code = "SHUTTING_DOWN"
	UnknownPlugin          Code = "UNKNOWN_PLUGIN"
	PluginNotReplaced      Code = "PLUGIN_NOT_REPLACED"
	ChainBroken            Code = "CHAIN_BROKEN"
	UnknownGroup           Code = "UNKNOWN_GROUP"
	GroupExists            Code = "GROUP_EXISTS"
	GroupActive            Code = "GROUP_ACTIVE"
	StaleGeneration        Code = "STALE_GENERATION"
	UnknownBridge          Code = "UNKNOWN_BRIDGE"
	ExpectationFailed      Code = "EXPECTATION_FAILED"
	StreamFull             Code = "STREAM_FULL"
	StreamSealed           Code = "STREAM_SEALED"
	UnknownMirror          Code = "UNKNOWN_MIRROR"
	TopicMirrored          Code = "TOPIC_MIRRORED"
	SchemaUnavailable      Code = "SCHEMA_UNAVAILABLE"
	SchemaMismatch         Code = "SCHEMA_MISMATCH"
	SequenceGap            Code = "SEQUENCE_GAP"
	SequenceUnknown        Code = "SEQUENCE_UNKNOWN"
	ProducerFenced         Code = "PRODUCER_FENCED"
	BrokerAway             Code = "BROKER_AWAY"
	NotAuthenticated       Code = "NOT_AUTHENTICATED"
	AuthUnavailable        Code = "AUTH_UNAVAILABLE"
	NotAllowed             Code = "NOT_ALLOWED"
	UnknownUser            Code = "UNKNOWN_USER"
	UserExists             Code = "USER_EXISTS"
	UnknownRoute           Code = "UNKNOWN_ROUTE"
	BadMethod              Code = "BAD_METHOD"
	KeyRequired            Code = "KEY_REQUIRED"
	TransactionAborted     Code = "TRANSACTION_ABORTED"
	TransactionBusy        Code = "TRANSACTION_BUSY"
	TransactionState       Code = "TRANSACTION_STATE"
	UnknownTransaction     Code = "UNKNOWN_TRANSACTION"
	UnknownKey             Code = "UNKNOWN_KEY"
	TruncationEpoch        Code = "TRUNCATION_EPOCH"
)

// Outcome says whether a failed publish has written its record.
type Outcome uint8

const (
	// Definite: the record was certainly not written and never appears.
	Definite Outcome = iota
	// Unknown: the record may have been written; read the log to find out.
	Unknown
)

// Info is a row of the table.
type Info struct {
	Code      Code
	Text      string // meaning of the code in one phrase
	Retriable bool   // the same request may succeed later without being changed
	Outcome   Outcome
	Closes    bool // the server closes the connection after it: the stream is no longer in step
	HTTP      int  // the status in the HTTP API, and JetStream's "code" in a publish ack
	JetStream int  // JetStream's "err_code"; 10077 (stream store failed) if there is no closer one
}

// Table lists every code, in the order of the constants.
var Table = []Info{
	{Code: BadVerb, Text: "the verb is not known", HTTP: 400, JetStream: 10003},
	{Code: BadArgs, Text: "the verb's arguments are wrong", HTTP: 400, JetStream: 10003},
	{Code: BadSize, Text: "a payload size is wrong, too large, or not followed by a line end", Closes: true, HTTP: 400, JetStream: 10003},
	{Code: LineTooLong, Text: "a control line exceeds the limit", Closes: true, HTTP: 400, JetStream: 10003},
	{Code: BadJSON, Text: "a JSON argument cannot be read", HTTP: 400, JetStream: 10025},
	{Code: BadAddress, Text: "an address cannot be read or does not fit the verb", HTTP: 400, JetStream: 10003},
	{Code: BadName, Text: "a name is invalid", HTTP: 400, JetStream: 10003},
	{Code: NameCollision, Text: "the name or a subject belongs to another topic", HTTP: 400, JetStream: 10058},
	{Code: BadHeaders, Text: "a header block cannot be read", HTTP: 400, JetStream: 10003},
	{Code: BadBatch, Text: "a record batch cannot be read", HTTP: 400, JetStream: 10003},
	{Code: BadSetting, Text: "a setting is unknown, not supported, or out of range", HTTP: 400, JetStream: 10003},
	{Code: UnknownTopic, Text: "the topic does not exist", HTTP: 404, JetStream: 10059},
	{Code: TopicExists, Text: "a topic of this name exists", HTTP: 400, JetStream: 10058},
	{Code: TopicDeleted, Text: "the topic was deleted meanwhile", HTTP: 404, JetStream: 10059},
	{Code: UnknownPartition, Text: "the topic has no such partition", HTTP: 404, JetStream: 10059},
	{Code: NotSupported, Text: "this server does not support the request", HTTP: 501, JetStream: 10003},
	{Code: TooLarge, Text: "the record exceeds the topic's message.bytes", HTTP: 400, JetStream: 10054},
	{Code: OffsetOutOfRange, Text: "the offset is not in the log", HTTP: 404, JetStream: 10037},
	{Code: Corrupt, Text: "stored data is corrupt", HTTP: 500, JetStream: 10077},
	{Code: StorageFull, Text: "the disk is full", Retriable: true, HTTP: 503, JetStream: 10023},
	{Code: StorageUnavailable, Text: "the partition is unavailable", Retriable: true, HTTP: 503, JetStream: 10077},
	{Code: StorageUnknown, Text: "a write failed, and its outcome is unknown", Retriable: true, Outcome: Unknown, HTTP: 503, JetStream: 10077},
	{Code: Timeout, Text: "the request timed out, and its outcome is unknown", Retriable: true, Outcome: Unknown, HTTP: 503, JetStream: 10077},
	{Code: PartitionerUnavailable, Text: "the topic's partitioner is unavailable", Retriable: true, HTTP: 503, JetStream: 10008},
	{Code: PlanStale, Text: "the partition plan has changed", Retriable: true, HTTP: 409, JetStream: 10008},
	{Code: MetadataUnavailable, Text: "the metadata store is unavailable", Retriable: true, HTTP: 503, JetStream: 10008},
	{Code: LimitExceeded, Text: "a limit of the server is reached", Retriable: true, HTTP: 429, JetStream: 10023},
	{Code: SlowConsumer, Text: "the client reads too slowly", Retriable: true, Closes: true, HTTP: 503, JetStream: 10008},
	{Code: ShuttingDown, Text: "the server is shutting down", Retriable: true, HTTP: 503, JetStream: 10008},
	{Code: UnknownPlugin, Text: "there is no such plugin", HTTP: 404, JetStream: 10003},
	{Code: PluginNotReplaced, Text: "a plugin's new process did not become ready", HTTP: 500, JetStream: 10003},
	{Code: ChainBroken, Text: "an earlier request in the same PRODUCE chain was not written", Retriable: true, HTTP: 409, JetStream: 10008},
	{Code: UnknownGroup, Text: "there is no such consumer group", HTTP: 404, JetStream: 10014},
	{Code: GroupExists, Text: "a consumer group of this name exists", HTTP: 400, JetStream: 10148},
	{Code: GroupActive, Text: "the consumer group has members", Retriable: true, HTTP: 409, JetStream: 10013},
	{Code: StaleGeneration, Text: "the client does not own the partition in its consumer group any more", HTTP: 409, JetStream: 10013},
	{Code: UnknownBridge, Text: "there is no such bridge", HTTP: 404, JetStream: 10003},
	{Code: ExpectationFailed, Text: "a Nats-Expected header does not match the log", HTTP: 400, JetStream: 10071},
	{Code: StreamFull, Text: "the stream has reached a limit, and rejects new messages", HTTP: 503, JetStream: 10077},
	{Code: StreamSealed, Text: "the stream is sealed", HTTP: 400, JetStream: 10109},
	{Code: UnknownMirror, Text: "there is no such mirror", HTTP: 404, JetStream: 10003},
	{Code: TopicMirrored, Text: "the topic is the read-only copy of a mirror", HTTP: 409, JetStream: 10003},
	{Code: SchemaUnavailable, Text: "the schema registry cannot be used", Retriable: true, HTTP: 503, JetStream: 10008},
	{Code: SchemaMismatch, Text: "a key or value does not fit a registered schema", HTTP: 400, JetStream: 10003},
	{Code: SequenceGap, Text: "an earlier batch of the producer is missing", HTTP: 409, JetStream: 10077},
	{Code: SequenceUnknown, Text: "the partition cannot determine whether it has the batch already", Outcome: Unknown, HTTP: 409, JetStream: 10077},
	{Code: ProducerFenced, Text: "the producer id has a newer epoch", HTTP: 409, JetStream: 10077},
	{Code: BrokerAway, Text: "the requested broker is unavailable", HTTP: 503, JetStream: 10008},
	{Code: NotAuthenticated, Text: "authentication is missing, has failed or was revoked", Closes: true, HTTP: 401, JetStream: 10003},
	{Code: AuthUnavailable, Text: "the credentials cannot be checked at present", Retriable: true, HTTP: 503, JetStream: 10008},
	{Code: NotAllowed, Text: "the user lacks a permission", HTTP: 403, JetStream: 10003},
	{Code: UnknownUser, Text: "there is no such user", HTTP: 404, JetStream: 10003},
	{Code: UserExists, Text: "a user of this name exists", HTTP: 400, JetStream: 10003},
	{Code: UnknownRoute, Text: "the HTTP API has no such path", HTTP: 404, JetStream: 10003},
	{Code: BadMethod, Text: "the path of the HTTP API has no such method", HTTP: 405, JetStream: 10003},
	{Code: KeyRequired, Text: "a record for a compacted topic has no key", HTTP: 400, JetStream: 10003},
	{Code: TransactionAborted, Text: "the transaction was aborted, and has no effect", HTTP: 409, JetStream: 10077},
	{Code: TransactionBusy, Text: "an earlier transaction is still being completed", Retriable: true, HTTP: 409, JetStream: 10008},
	{Code: TransactionState, Text: "the request does not fit the state of the transaction", HTTP: 409, JetStream: 10003},
	{Code: UnknownTransaction, Text: "there is no such transactional id", HTTP: 404, JetStream: 10003},
	{Code: UnknownKey, Text: "the bucket has no such key or file", HTTP: 404, JetStream: 10003},
	{Code: TruncationEpoch, Text: "a FETCH does not specify the partition's latest truncation epoch", Retriable: true, HTTP: 409, JetStream: 10008},
}

// Lookup returns the row of c, and false for a code this version does not know.
func Lookup(c Code) (Info, bool) {
	for _, row := range Table {
		if row.Code == c {
			return row, true
		}
	}
	return Info{}, false
}

// Closes reports whether the server closes the connection after sending c.
func (c Code) Closes() bool { row, _ := Lookup(c); return row.Closes }

// Retriable reports whether the same request may succeed later.
func (c Code) Retriable() bool { row, _ := Lookup(c); return row.Retriable }

// Outcome reports whether a publish that failed with c has written its record. For a code that this version does not
// know it is Unknown, because a newer server may use it for a written record.
func (c Code) Outcome() Outcome {
	row, known := Lookup(c)
	if !known {
		return Unknown
	}
	return row.Outcome
}

// Error is a failure that has a code. Two Errors match under errors.Is when their codes are equal.
type Error struct {
	Code Code
	What string // what happened: "payload of 12 bytes is not followed by a line end"
	Hint string // what to do: "send exactly the announced number of bytes"
	Err  error  // the cause, for logs; not sent to clients
}

// ErrExpired is the cause of a NOT_AUTHENTICATED that ends a login together with its token.
var ErrExpired = errors.New("the login has expired")

// ErrRevoked is the cause of a NOT_AUTHENTICATED that ends a login which was valid.
var ErrRevoked = errors.New("the credentials are no longer valid")

// New returns an Error that says what happened and what to do about it.
func New(c Code, what, hint string) *Error { return &Error{Code: c, What: what, Hint: hint} }

// Wrap is New with a cause that stays on this side of the wire.
func Wrap(c Code, err error, what, hint string) *Error {
	return &Error{Code: c, What: what, Hint: hint, Err: err}
}

// Text returns the text between the quotes on the wire: "what happened; what to do", in one line without quotes. If it
// is too long, the first part is shortened.
func (e *Error) Text() string {
	what, hint := e.What, ""
	if e.Hint != "" {
		hint = "; " + e.Hint
	}
	if room := max(textBytesMax-len(hint), textBytesMax/4); len(what) > room {
		what = what[:room] + "…"
	}
	return clean(what + hint)
}

func (e *Error) Error() string {
	s := string(e.Code) + ": " + e.Text()
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

func (e *Error) Unwrap() error { return e.Err }

// Is matches any *Error of the same code.
func (e *Error) Is(target error) bool {
	var t *Error
	return errors.As(target, &t) && t.Code == e.Code && t.What == "" && t.Err == nil
}

// Of is the target for errors.Is(err, errcode.Of(errcode.Timeout)).
func Of(c Code) error { return &Error{Code: c} }

// From returns err's code and the Error that carries it; an error without one becomes fallback.
func From(err error, fallback Code) *Error {
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	return &Error{Code: fallback, What: err.Error(), Err: err}
}

// textBytesMax limits the length of an error, so that a long name from a peer does not cause a long answer.
const textBytesMax = 400

// Clean makes s safe between single quotes on one line: control bytes become ?, quotes become ’, and
// the length is bounded.
func Clean(s string) string {
	if len(s) > textBytesMax {
		s = s[:textBytesMax] + "…"
	}
	return clean(s)
}

func clean(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\'':
			return '’'
		case unicode.IsControl(r) || r == unicode.ReplacementChar:
			return '?'
		}
		return r
	}, s)
}

// Clip limits how much of a client's input is repeated in an error.
func Clip[T string | []byte](s T) T { return s[:min(len(s), 64)] }
