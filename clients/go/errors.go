package trunkline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Kinds of errors, for errors.Is. A *ServerError matches the kind of its code. It also matches ErrOutcomeUnknown if its
// record may have been written in spite of the error.
var (
	// ErrInvalid means that a name, address, header or setting is not valid.
	ErrInvalid = fault.ErrInvalid
	// ErrNotFound is the error for a topic, partition or consumer group that does not exist.
	ErrNotFound = errors.New("not found")
	// ErrExists means that the name of the topic or consumer group is in use.
	ErrExists = errors.New("exists already")
	// ErrNoResponders means that no client subscribes to the subject of a request.
	ErrNoResponders = errors.New("no responders")
	// ErrNotSupported means that this server lacks the feature.
	ErrNotSupported = errors.New("not supported by this server")
	// ErrNotAllowed means that this client lacks the permission, or a valid login.
	ErrNotAllowed = fault.ErrNotAllowed
	// ErrNotAuthenticated means that the login is missing, wrong, expired or revoked. Such an error also matches ErrNotAllowed.
	ErrNotAuthenticated = errors.New("not authenticated")
	// ErrTooLarge is the error for a record above a limit.
	ErrTooLarge = fault.ErrTooLarge
	// ErrOffsetOutOfRange is the error for an offset that is not in the log.
	ErrOffsetOutOfRange = errors.New("offset out of range")
	// ErrCorrupt is the error for stored bytes that fail their check.
	ErrCorrupt = errors.New("stored bytes are damaged")
	// ErrGroupActive means that the consumer group has members, and the request needs a group without members.
	ErrGroupActive = errors.New("consumer group has members")
	// ErrMirrored means that the topic is the read-only copy of a mirror, or that a switchover has fenced the cluster.
	ErrMirrored = errors.New("topic is the read-only copy of a mirror")
	// ErrNotOwner means that this client does not own the partition in its consumer group any more.
	ErrNotOwner = fault.ErrNotOwner
	// ErrUnavailable means that the same request may succeed later.
	ErrUnavailable = fault.ErrUnavailable
	// ErrOutcomeUnknown means that the record may or may not be in the log.
	ErrOutcomeUnknown = fault.ErrOutcomeUnknown
	// ErrClosed is the error for using a Client, Subscription or Reading that was closed.
	ErrClosed = fault.ErrClosed
	// ErrConnect means that no connection could be opened.
	ErrConnect = fault.ErrConnect
	// ErrNoToken means that the function of WithTokenFunc has failed. Such an error also matches ErrConnect.
	ErrNoToken = fault.ErrNoToken
	// ErrProtocol means that the other side does not follow the protocol.
	ErrProtocol = fault.ErrProtocol
)

// ServerError is a -ERR of the server.
type ServerError struct {
	// Code is the stable word of the protocol, such as UNKNOWN_TOPIC.
	Code errcode.Code
	// Text describes the error and contains advice.
	Text string
	// Async is true for an error that answers no request. For example, a subscription has reached damaged data, or the
	// server is about to shut down.
	Async bool
}

// Error returns the code and the text.
func (e *ServerError) Error() string { return string(e.Code) + ": " + e.Text }

// coded returns the error for a code that arrived without a text. It describes the code and what to do.
func coded(code errcode.Code, about string) *ServerError {
	return &ServerError{Code: code, Text: fault.Text(code, about)}
}

// topicError works like coded for a topic in METADATA, which is needed for an action.
func topicError(code errcode.Code, action, topic string) *ServerError {
	return &ServerError{Code: code, Text: fault.TopicText(code, "topic "+topic, action, topic)}
}

// What returns the description of the error without the server's advice.
func (e *ServerError) What() string {
	what, _ := e.cut()
	return what
}

// Hint returns the server's advice for this error, or "". Fix returns advice for every code.
func (e *ServerError) Hint() string {
	_, hint := e.cut()
	return hint
}

// cut splits the text, which has the form "what happened; what to do".
func (e *ServerError) cut() (what, hint string) {
	if i := strings.LastIndex(e.Text, "; "); i >= 0 {
		return e.Text[:i], e.Text[i+len("; "):]
	}
	return e.Text, ""
}

// Cause returns the usual cause of errors with this code, or "" for an unknown code.
func (e *ServerError) Cause() string {
	a, _ := e.Code.Advice()
	return a.Cause
}

// Fix returns what to do about errors with this code, or "" for an unknown code.
func (e *ServerError) Fix() string {
	a, _ := e.Code.Advice()
	return a.Fix
}

// OutcomeUnknown reports whether the record of the failed publish may be in the log. It returns true for every code
// that this version does not know. errors.Is reports the same for ErrOutcomeUnknown.
func (e *ServerError) OutcomeUnknown() bool {
	return e.Code.Outcome() == errcode.Unknown && e.family() != ErrNotAllowed // a request that was not allowed was not carried out
}

// Retriable reports whether the same request may succeed later.
func (e *ServerError) Retriable() bool { return e.Code.Retriable() }

// Is makes errors.Is match the kind of the code, and errcode.Of(code).
func (e *ServerError) Is(target error) bool {
	if target == ErrOutcomeUnknown {
		return e.OutcomeUnknown()
	}
	if target == ErrNotAuthenticated {
		return e.Code == errcode.NotAuthenticated
	}
	if code, ok := target.(*errcode.Error); ok {
		return code.Code == e.Code && code.What == "" && code.Err == nil
	}
	family := e.family()
	return family != nil && family == target
}

func (e *ServerError) family() error {
	switch e.Code {
	case errcode.TopicExists, errcode.NameCollision, errcode.GroupExists:
		return ErrExists
	case errcode.GroupActive:
		return ErrGroupActive
	case errcode.TopicMirrored:
		return ErrMirrored
	case errcode.StaleGeneration:
		return ErrNotOwner
	case errcode.TopicDeleted:
		return ErrNotFound
	case errcode.BadVerb, errcode.NotSupported:
		return ErrNotSupported
	case errcode.TooLarge:
		return ErrTooLarge
	case errcode.OffsetOutOfRange:
		return ErrOffsetOutOfRange
	case errcode.Corrupt:
		return ErrCorrupt
	case errcode.LineTooLong, errcode.KeyRequired:
		return ErrInvalid
	case errcode.NotAllowed, errcode.NotAuthenticated:
		return ErrNotAllowed
	}
	switch {
	case strings.HasPrefix(string(e.Code), "UNKNOWN_"):
		return ErrNotFound
	case strings.HasPrefix(string(e.Code), "BAD_"):
		return ErrInvalid
	case e.Code.Retriable():
		return ErrUnavailable
	}
	return nil
}

// LinkError means that the link to the server ended before a request was answered. It matches ErrOutcomeUnknown if any
// part of the request was sent.
type LinkError struct {
	// Sent is false if no part of the request was written, or if the login expired before the server read the request.
	Sent bool
	// Err is the reason for which the link ended. It is ErrClosed if the client closed it.
	Err error
}

// Error says why the link ended and whether the outcome is known.
func (e *LinkError) Error() string {
	if e.Sent {
		return fmt.Sprintf("connection closed before the response, outcome unknown: %v", e.Err)
	}
	return fmt.Sprintf("connection closed before the request was sent: %v", e.Err)
}

// Unwrap returns the reason for which the link ended.
func (e *LinkError) Unwrap() error { return e.Err }

// Is makes errors.Is match ErrOutcomeUnknown if the request was sent.
func (e *LinkError) Is(target error) bool {
	return target == ErrOutcomeUnknown && e.Sent || target == fault.ErrLink
}

// maker makes the errors of this package for the internal packages.
type maker struct{}

func (maker) Server(code errcode.Code, text string, async bool) error {
	return &ServerError{Code: code, Text: text, Async: async}
}

func (maker) Link(sent bool, err error) error { return &LinkError{Sent: sent, Err: err} }

func invalid(format string, args ...any) error   { return fault.Invalid(format, args...) }
func violation(format string, args ...any) error { return fault.Violation(format, args...) }

// GapError reports records or messages that a reader has missed. Records were deleted before it read them. Messages on
// live subjects were published while it had no connection. The reader continues.
type GapError struct {
	Topic     string
	Partition PartitionID // -1 for live subjects
	From, To  Offset      // the records [From, To) were skipped; -1: unknown. If To < From, the log was truncated at To.
	Err       error       // details, or nil
}

// Error says what was skipped.
func (e *GapError) Error() string {
	if e.Err != nil {
		return fmt.Sprintf("%s: %v", e.Topic, e.Err)
	}
	return fmt.Sprintf("%s/%d: offsets %d to %d are not in the log any more", e.Topic, e.Partition, min(e.From, e.To), max(e.From, e.To)-1)
}

// Unwrap returns Err, which may be nil.
func (e *GapError) Unwrap() error { return e.Err }

// Is makes errors.Is match ErrOffsetOutOfRange.
func (e *GapError) Is(target error) bool { return target == ErrOffsetOutOfRange }
