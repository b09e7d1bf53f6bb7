// Package natslib recognises unmodified NATS libraries and defines the error texts to which they react.
//
// A library reacts to the exact text of an -ERR line. It reconnects after StaleConnection, MaxConnections and
// UnknownOperation, passes a "Permissions Violation" to its error handler, and closes itself for good after most other
// texts. nats.js also ends the subscription that a violation names. Therefore temporary trouble of a subscription is
// not reported, and a reported subscription must also end on the server.
package natslib

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// ownLang begins the "lang" of clients that were made for Trunkline.
const ownLang = "trunkline-"

// Is reports whether a client with this "lang" in CONNECT is a NATS library. A person at a terminal sends none.
func Is(lang string) bool { return lang != "" && !strings.HasPrefix(lang, ownLang) }

// The texts that nats-server uses, for which libraries have reactions of their own.
const (
	AuthViolation         = "Authorization Violation"
	AuthExpired           = "User Authentication Expired"
	AuthRevoked           = "User Authentication Revoked"
	InvalidSubject        = "Invalid Subject"
	InvalidPublishSubject = "Invalid Publish Subject"
	MaxConnections        = "maximum connections exceeded"
	MaxSubscriptions      = "maximum subscriptions exceeded"
	MaxControlLine        = "maximum control line exceeded"
	MaxPayload            = "Maximum Payload Violation"
	StaleConnection       = "Stale Connection"
	TLSRequired           = "Secure Connection - TLS Required"
	UnknownOperation      = "Unknown Protocol Operation"
)

// PublishFailed is the text for a publish that was refused or failed.
func PublishFailed(subject string, e *errcode.Error) string {
	return violation("Publish to", subject, "", e)
}

// SubscriptionEnded returns the text for a subscription that the server has refused or ended. group may be empty.
func SubscriptionEnded(subject, group string, e *errcode.Error) string {
	return violation("Subscription to", subject, group, e)
}

func violation(what, subject, group string, e *errcode.Error) string {
	if group != "" {
		return fmt.Sprintf("Permissions Violation for %s %q using queue %q (%s: %s)", what, subject, group, e.Code, e.Text())
	}
	return fmt.Sprintf("Permissions Violation for %s %q (%s: %s)", what, subject, e.Code, e.Text())
}

// subjectBytesMax limits how much of a client's input is repeated in an error.
const subjectBytesMax = 64

// Refused is the text for a command of the NATS protocol that was refused.
func Refused(cmd *line.Command, e *errcode.Error) string {
	field := func(i int) string {
		if i >= len(cmd.Args) {
			return ""
		}
		return string(cmd.Args[i][:min(len(cmd.Args[i]), subjectBytesMax)])
	}
	switch cmd.Verb {
	case line.Connect:
		return fmt.Sprintf("Permissions Violation for Connect (%s: %s)", e.Code, e.Text())
	case line.Sub:
		if len(cmd.Args) == len([]string{"subject", "group", "sid"}) {
			return SubscriptionEnded(field(0), field(1), e)
		}
		return SubscriptionEnded(field(0), "", e)
	case line.Unsub:
		return SubscriptionEnded(field(0), "", e)
	}
	return PublishFailed(field(0), e)
}

// ConnectionEnded is the text for an error that ends the connection; empty where nats-server closes it without one, so that
// libraries reconnect.
func ConnectionEnded(e *errcode.Error) string {
	switch {
	case errors.Is(e, errcode.ErrExpired):
		return AuthExpired
	case errors.Is(e, errcode.ErrRevoked):
		return AuthRevoked
	case errors.Is(e, errcode.Of(errcode.NotAuthenticated)):
		return AuthViolation
	case errors.Is(e, errcode.Of(errcode.LineTooLong)):
		return MaxControlLine
	case errors.Is(e, line.ErrPlain):
		return TLSRequired
	case errors.Is(e, line.ErrPayload):
		return MaxPayload
	case errors.Is(e, errcode.Of(errcode.LimitExceeded)):
		return MaxConnections
	case errors.Is(e, errcode.Of(errcode.ShuttingDown)), errors.Is(e, errcode.Of(errcode.SlowConsumer)), errors.Is(e, errcode.Of(errcode.AuthUnavailable)):
		return ""
	case errors.Is(e, errcode.Of(errcode.Timeout)):
		return StaleConnection
	}
	return UnknownOperation
}
