// Package fault contains the errors that the client's internal packages share with package trunkline, which they cannot
// import.
package fault

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Kinds of errors. Package trunkline exports and documents all of them except ErrLink and ErrTLS.
var (
	ErrInvalid        = errors.New("invalid request")
	ErrNotAllowed     = errors.New("not allowed")
	ErrTooLarge       = errors.New("record too large")
	ErrNotOwner       = errors.New("partition is not owned in the consumer group")
	ErrUnavailable    = errors.New("not available now")
	ErrOutcomeUnknown = errors.New("outcome unknown")
	ErrClosed         = errors.New("closed")
	ErrConnect        = errors.New("cannot connect")
	ErrNoToken        = errors.New("no token is available")
	ErrProtocol       = errors.New("protocol violation")

	// ErrLink is matched by every error of Maker.Link.
	ErrLink = errors.New("connection closed")
	// ErrTLS is matched by failures of TLS that remain until a certificate or a setting is changed.
	ErrTLS = errors.New("TLS failed")
)

// Maker makes errors of the types that package trunkline exports.
type Maker interface {
	// Server returns the error for a -ERR of the server. It matches errcode.Of(code). async means that the error
	// answers no request.
	Server(code errcode.Code, text string, async bool) error
	// Link returns the error of a request whose link ended before the answer. sent is false if no part of the request
	// was written.
	Link(sent bool, err error) error
}

// Invalid returns an error that matches ErrInvalid.
func Invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}

// Violation returns an error that matches ErrProtocol.
func Violation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrProtocol, fmt.Sprintf(format, args...))
}

// TooLarge returns the error for a payload of n bytes.
func TooLarge(n, limit int) error {
	return fmt.Errorf("%w: %d bytes with headers, the server accepts %d", ErrTooLarge, n, limit)
}

// IsServer reports whether err is an error of the server.
func IsServer(err error) bool {
	_, ok := errors.AsType[serverError](err)
	return ok
}

// serverError is implemented by the errors of Maker.Server.
type serverError interface {
	error
	Retriable() bool
}

// HasCode reports whether err is an error of the server with this code.
func HasCode(err error, code errcode.Code) bool { return errors.Is(err, errcode.Of(code)) }

// IsUnknown reports whether a request may have succeeded despite err.
func IsUnknown(err error) bool { return errors.Is(err, ErrOutcomeUnknown) }

// IsRetriable reports whether the same request may succeed later after failing with err.
func IsRetriable(err error) bool {
	if server, ok := errors.AsType[serverError](err); ok {
		return server.Retriable()
	}
	return errors.Is(err, ErrLink) && !errors.Is(err, ErrClosed) && !errors.Is(err, ErrNotAllowed) && !errors.Is(err, ErrTLS)
}

// TopicText works like Text for a request that needs a permission on a topic. It names that permission if it is missing.
func TopicText(code errcode.Code, about, action, topic string) string {
	if code != errcode.NotAllowed {
		return Text(code, about)
	}
	return fmt.Sprintf("this user lacks the permission %s on topic:%s; an administrator allows it with: trunkline acl add USER %[1]s topic:%[3]s",
		action, topic, errcode.Quote(topic))
}

// Text returns a text for an error code that arrived without one. The text contains the parameter about, which names
// the object, and then the meaning of the code and the advice.
func Text(code errcode.Code, about string) string {
	row, known := errcode.Lookup(code)
	if !known {
		return about
	}
	advice, _ := code.Advice()
	// "; " separates the description from the advice, so the advice must not contain it.
	do := strings.ReplaceAll(strings.TrimSuffix(advice.Fix, "."), "; ", ", ")
	return about + ": " + row.Text + "; " + do
}
