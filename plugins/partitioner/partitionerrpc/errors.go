package partitionerrpc

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
)

var contract = rpcerror.Contract{Domain: "trunkline.partitioner", Sentinels: []rpcerror.Sentinel{
	{Err: partitioner.ErrRefused, Reason: "REFUSED", Code: codes.FailedPrecondition},
}}

var failures = rpcerror.Failures{Kind: "partitioner", Deadline: ErrDeadline, Unavailable: ErrUnavailable, Other: ErrPlugin}

// Refusal is a partitioner.ErrRefused with the plugin's reason.
type Refusal struct{ Reason string }

func (r *Refusal) Error() string { return fmt.Sprintf("%v (%s)", partitioner.ErrRefused, r.Reason) }

// Unwrap returns partitioner.ErrRefused.
func (*Refusal) Unwrap() error { return partitioner.ErrRefused }

func toStatus(err error) error { return contract.Encode(err, rpcerror.Bounded(err.Error())) }

// fromStatus gives an error its identity back. ctx is that of the call.
func fromStatus(ctx context.Context, call string, err error) error {
	st := status.Convert(err)
	if sentinel := contract.Decode(st); sentinel != nil {
		return &Refusal{strings.TrimPrefix(rpcerror.Bounded(st.Message()), sentinel.Error()+": ")}
	}
	return failures.Classify(ctx, call, st)
}
