package metadatarpc

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	reasonConflict = "CONFLICT"
	conflictKey    = "key" // a field of that reason
)

var contract = rpcerror.Contract{Domain: "trunkline.metadata", Sentinels: []rpcerror.Sentinel{
	{Err: metadata.ErrNotFound, Reason: "NOT_FOUND", Code: codes.NotFound},
	{Err: metadata.ErrCompacted, Reason: "COMPACTED", Code: codes.OutOfRange},
	{Err: metadata.ErrBadKey, Reason: "BAD_KEY", Code: codes.InvalidArgument},
	{Err: metadata.ErrTooLarge, Reason: "TOO_LARGE", Code: codes.InvalidArgument},
	{Err: metadata.ErrUnknown, Reason: "UNKNOWN", Code: codes.Unknown},
	{Err: metadata.ErrUnavailable, Reason: "UNAVAILABLE", Code: codes.Unavailable},
	{Err: metadata.ErrSessionLost, Reason: "SESSION_LOST", Code: codes.FailedPrecondition},
}}

var failures = rpcerror.Failures{Kind: "metadata", Deadline: ErrDeadline, Unavailable: ErrUnavailable, Other: ErrPlugin}

func toStatus(err error) error {
	text := rpcerror.Bounded(err.Error())
	if conflict, ok := errors.AsType[*metadata.ConflictError](err); ok {
		return contract.Status(codes.Aborted, reasonConflict, text, map[string]string{conflictKey: conflict.Key})
	}
	return contract.Encode(err, text)
}

// fromStatus gives an error its identity back. ctx is that of the call.
func fromStatus(ctx context.Context, call string, err error) error {
	st := status.Convert(err)
	if fields, ok := contract.Fields(st, reasonConflict); ok {
		return &metadata.ConflictError{Key: rpcerror.Bounded(fields[conflictKey])}
	}
	if sentinel := contract.Decode(st); sentinel != nil {
		return again(sentinel, rpcerror.Bounded(st.Message()))
	}
	return failures.Classify(ctx, call, st)
}

// again wraps sentinel with the plugin's text, without the sentinel's own words.
func again(sentinel error, text string) error {
	text = strings.TrimPrefix(text, sentinel.Error())
	text = strings.TrimPrefix(text, ": ")
	if text == "" {
		return sentinel
	}
	return fmt.Errorf("%w: %s", sentinel, text)
}
