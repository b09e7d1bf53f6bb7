// Package storagerpc carries the storage contract between the core and a plugin's process. Calls use gRPC. File
// descriptors are sent with SCM_RIGHTS over a SEQPACKET socket, which the child inherits as descriptor 3.
//
// NewClient is the core's side, and Register the plugin's. The client gives every call a deadline, checks every answer,
// and keeps the identity of the contract's errors, so that errors.Is works. Both processes must run on one machine. The
// package starts no process and never repeats a call; the caller decides what to do after ErrUnavailable or
// ErrDeadline.
package storagerpc

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

var (
	// ErrUnavailable means that the plugin's process or the connection to it has ended. A call in progress may have
	// been carried out; opening the partition again shows it.
	ErrUnavailable = storage.ErrGone
	// ErrDeadline says that a call did not answer in time, or was given up by its caller: its outcome is unknown, and it
	// may still happen. The plugin's process has to end before anything else is asked of the partition.
	ErrDeadline = storage.ErrNoAnswer
	// ErrBadAnswer means that a plugin's answer is impossible. No part of the answer was used.
	ErrBadAnswer = storage.ErrBadAnswer
	// ErrDescriptorLost says that the call was carried out and this process could not receive the descriptor that it
	// lent, because it has too many open.
	ErrDescriptorLost = errors.New("lent descriptor was lost")
)

// PluginError is a failure that the plugin reported.
type PluginError struct {
	Method string // "open"
	Text   string // the plugin's own words: for logs
	Err    error  // one of the contract's errors; nil for any other
}

func (e *PluginError) Error() string { return "storage plugin: " + e.Method + ": " + e.Text }

// Unwrap returns the contract's error.
func (e *PluginError) Unwrap() error { return e.Err }

var contract = rpcerror.Contract{Domain: "storage.trunkline", Sentinels: []rpcerror.Sentinel{
	{Err: storage.ErrDataMissing, Reason: "DATA_MISSING", Code: codes.NotFound},
	{Err: storage.ErrHeldMismatch, Reason: "HELD_MISMATCH", Code: codes.FailedPrecondition},
	{Err: storage.ErrLeaseHeld, Reason: "LEASE_HELD", Code: codes.AlreadyExists},
	{Err: storage.ErrLeaseStale, Reason: "LEASE_STALE", Code: codes.Aborted},
	{Err: storage.ErrOffsetOutOfRange, Reason: "OFFSET_OUT_OF_RANGE", Code: codes.OutOfRange},
	{Err: storage.ErrQuarantined, Reason: "QUARANTINED", Code: codes.DataLoss},
	{Err: storage.ErrNotOpen, Reason: "NOT_OPEN", Code: codes.FailedPrecondition},
	{Err: storage.ErrFull, Reason: "STORAGE_FULL", Code: codes.ResourceExhausted},
	{Err: storage.ErrFormat, Reason: "FORMAT", Code: codes.FailedPrecondition},
	{Err: storage.ErrDamaged, Reason: "DAMAGED", Code: codes.DataLoss},
}}

// toStatus is the plugin's side: err as it travels.
func toStatus(err error) error {
	if err == nil {
		return nil
	}
	return contract.Encode(err, err.Error())
}

// fromStatus converts err, the result of method, on the core's side. Unlike rpcerror.Failures, it treats a cancelled call
// as ErrDeadline, because the store may still carry it out.
func fromStatus(ctx context.Context, method string, err error) error {
	if err == nil {
		return nil
	}
	s := status.Convert(err)
	if sentinel := contract.Decode(s); sentinel != nil {
		return &PluginError{Method: method, Text: s.Message(), Err: sentinel}
	}
	switch s.Code() {
	case codes.Unavailable:
		return fmt.Errorf("%w: %s: %s", ErrUnavailable, method, s.Message())
	case codes.DeadlineExceeded, codes.Canceled:
		if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("%w: %s: %w", ErrDeadline, method, cause)
		}
		return fmt.Errorf("%w: %s: %s", ErrDeadline, method, s.Message())
	}
	return &PluginError{Method: method, Text: s.Message()}
}
