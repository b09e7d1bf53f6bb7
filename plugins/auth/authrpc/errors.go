package authrpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
)

// After these errors, it is unknown whether a secret is valid.
var (
	ErrUnavailable = errors.New("auth plugin is not available")
	ErrDeadline    = errors.New("auth plugin did not answer in time")
	ErrBadAnswer   = errors.New("auth plugin gave an answer that breaks the contract")
	ErrPlugin      = errors.New("auth plugin reports")
)

var failures = rpcerror.Failures{Kind: "auth", Deadline: ErrDeadline, Unavailable: ErrUnavailable, Other: ErrPlugin}

// toStatus never passes on a status inside err, because UNAUTHENTICATED from the plugin's own backend is an outage.
func toStatus(ctx context.Context, err error, secret string) error {
	text := redact(err.Error(), secret)
	if auth.IsRejected(err) {
		return status.Error(codes.Unauthenticated, text)
	}
	return rpcerror.Contract{}.Encode(ctx.Err(), text)
}

func fromStatus(ctx context.Context, call string, err error, secret string) error {
	st := status.Convert(err)
	text := redact(st.Message(), secret)
	switch st.Code() {
	case codes.Unauthenticated:
		return &auth.RejectedError{Reason: cmp.Or(text, "the auth plugin gives no reason")}
	case codes.Internal:
		return fmt.Errorf("%w: %s", ErrPlugin, text)
	}
	return failures.Classify(ctx, call, status.New(st.Code(), text))
}

// redactedBytesMin excludes secrets so short that they occur in ordinary words, where the gaps would reveal them.
const redactedBytesMin = 8

// redact makes a plugin's text safe for logs, even if the plugin has quoted the secret.
func redact(text, secret string) string {
	if len(secret) >= redactedBytesMin {
		text = strings.ReplaceAll(text, secret, "(hidden)")
	}
	return rpcerror.Bounded(text)
}
