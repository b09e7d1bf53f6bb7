// Package rpcerror carries the errors of a plugin's contract over gRPC, so that errors.Is works in the core.
package rpcerror

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Contract lists the errors of one kind of plugin. Its domain, reasons and codes are part of the wire format.
type Contract struct {
	Domain    string
	Sentinels []Sentinel
}

// Sentinel is an error that keeps its identity.
type Sentinel struct {
	Err    error
	Reason string
	Code   codes.Code
}

// Match returns the first sentinel that err wraps.
func (c Contract) Match(err error) (Sentinel, bool) {
	for _, s := range c.Sentinels {
		if errors.Is(err, s.Err) {
			return s, true
		}
	}
	return Sentinel{}, false
}

// Encode returns the status that a plugin sends for err, with text as its message.
func (c Contract) Encode(err error, text string) error {
	if s, ok := c.Match(err); ok {
		return c.Status(s.Code, s.Reason, text, nil)
	}
	switch {
	case errors.Is(err, context.Canceled):
		return status.Error(codes.Canceled, text)
	case errors.Is(err, context.DeadlineExceeded):
		return status.Error(codes.DeadlineExceeded, text)
	}
	return status.Error(codes.Internal, text)
}

// Status returns a status with a reason of the contract. fields may be nil.
func (c Contract) Status(code codes.Code, reason, text string, fields map[string]string) error {
	st, err := status.New(code, text).WithDetails(&errdetails.ErrorInfo{Domain: c.Domain, Reason: reason, Metadata: fields})
	if err != nil {
		return status.Error(codes.Internal, text)
	}
	return st.Err()
}

// Decode returns the sentinel error of a status, or nil.
func (c Contract) Decode(st *status.Status) error {
	for _, s := range c.Sentinels {
		if _, ok := c.Fields(st, s.Reason); ok {
			return s.Err
		}
	}
	return nil
}

// Fields reports whether a status has a reason of the contract, and returns the fields that came with it.
func (c Contract) Fields(st *status.Status, reason string) (map[string]string, bool) {
	for _, detail := range st.Details() {
		info, ok := detail.(*errdetails.ErrorInfo)
		if ok && info.GetDomain() == c.Domain && info.GetReason() == reason {
			return info.GetMetadata(), true
		}
	}
	return nil, false
}

// Failures has the errors that a client returns for a status without a sentinel.
type Failures struct {
	Kind                         string // of the plugin
	Deadline, Unavailable, Other error
}

// Classify returns the error for such a status. ctx is that of the call.
func (f Failures) Classify(ctx context.Context, call string, st *status.Status) error {
	text := Bounded(st.Message())
	switch code := st.Code(); {
	case code == codes.DeadlineExceeded:
		return fmt.Errorf("%w: %s: %w", f.Deadline, call, context.DeadlineExceeded)
	case code == codes.Canceled && ctx.Err() != nil:
		return fmt.Errorf("%s plugin: %s: %w", f.Kind, call, ctx.Err())
	case code == codes.Unavailable, code == codes.Canceled: // gRPC cancels calls of a connection that is closed
		return fmt.Errorf("%w: %s: %s", f.Unavailable, call, text)
	}
	return fmt.Errorf("%w: %s: %s: %s", f.Other, call, st.Code(), text)
}

// TextBytesMax is the limit of Bounded.
const TextBytesMax = 1 << 10

// Bounded shortens a text, and replaces its control characters.
func Bounded(text string) string {
	if len(text) > TextBytesMax {
		text = text[:TextBytesMax]
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r == '\uFFFD' {
			return '?'
		}
		return r
	}, text)
}
