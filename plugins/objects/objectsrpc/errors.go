package objectsrpc

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// After these errors, the outcome of a call is unknown.
var (
	ErrUnavailable = errors.New("objects plugin is not available")
	ErrDeadline    = errors.New("the object store did not answer in time")
	ErrBadAnswer   = errors.New("objects plugin gave an answer that breaks the contract")
	ErrPlugin      = errors.New("objects plugin reports")
)

var contract = rpcerror.Contract{Domain: "trunkline.objects", Sentinels: []rpcerror.Sentinel{
	{Err: objects.ErrMissing, Reason: "MISSING", Code: codes.NotFound},
	{Err: objects.ErrConflict, Reason: "CONFLICT", Code: codes.FailedPrecondition},
	{Err: objects.ErrDenied, Reason: "DENIED", Code: codes.PermissionDenied},
	{Err: objects.ErrUnconditional, Reason: "UNCONDITIONAL", Code: codes.Unimplemented},
	{Err: objects.ErrFull, Reason: "FULL", Code: codes.ResourceExhausted},
	{Err: objects.ErrArchived, Reason: "ARCHIVED", Code: codes.FailedPrecondition},
}}

var failures = rpcerror.Failures{Kind: "objects", Deadline: ErrDeadline, Unavailable: ErrUnavailable, Other: ErrPlugin}

// toStatus keeps the text of a store's own timeout, which is not that of the call.
func toStatus(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	text := rpcerror.Bounded(err.Error())
	if _, known := contract.Match(err); known {
		return contract.Encode(err, text)
	}
	return contract.Encode(ctx.Err(), text)
}

// fromStatus gives an error its identity back. ctx is that of the call.
func fromStatus(ctx context.Context, call string, err error) error {
	st := status.Convert(err)
	text := rpcerror.Bounded(st.Message())
	switch sentinel := contract.Decode(st); {
	case sentinel != nil && text == sentinel.Error():
		return sentinel
	case sentinel != nil:
		return fmt.Errorf("%w: %s", sentinel, strings.TrimPrefix(text, sentinel.Error()+": "))
	case ctx.Err() != nil:
		st = status.FromContextError(ctx.Err())
	case st.Code() == codes.Internal:
		return fmt.Errorf("%w: %s", ErrPlugin, text)
	}
	return failures.Classify(ctx, call, st)
}
