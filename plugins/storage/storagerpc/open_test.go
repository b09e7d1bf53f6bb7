package storagerpc

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	storagepb "github.com/trunkline-mq/trunkline/protocol/pluginpb/storage/v1"
)

// slowOpener is a plugin whose Open reports progress after each pause, and then hangs.
type slowOpener struct {
	storagepb.StorageClient
	grpc.ServerStreamingClient[storagepb.OpenResponse]
	ctx    context.Context
	pauses []time.Duration
	done   int64
}

func (s *slowOpener) Open(ctx context.Context, _ *storagepb.OpenRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[storagepb.OpenResponse], error) {
	s.ctx = ctx
	return s, nil
}

func (s *slowOpener) Recv() (*storagepb.OpenResponse, error) {
	if int(s.done) < len(s.pauses) && backoff.Sleep(s.ctx, s.pauses[s.done]) == nil {
		s.done++
		return progressToWire(storage.Progress{Done: s.done, Total: 9}), nil
	}
	<-s.ctx.Done()
	return nil, status.FromContextError(s.ctx.Err()).Err()
}

func TestOpenWithoutProgressWaitsOnlyForASlowDisk(t *testing.T) {
	patience := deadlineOf(methodOpen)
	for name, row := range map[string]struct {
		sync    time.Duration
		failure error // of each sync
		pauses  []time.Duration
		want    time.Duration // until the call fails
	}{
		"fast disk":     {time.Millisecond, nil, nil, patience + lateSyncs*time.Millisecond},
		"slow disk":     {time.Second, nil, nil, patience + lateSyncs*time.Second},
		"hanging disk":  {time.Hour, nil, nil, patience + lateTimeMax},
		"failing disk":  {time.Second, storage.ErrFull, nil, patience + time.Second},
		"late progress": {time.Second, nil, []time.Duration{3 * patience}, 4*patience + lateSyncs*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := NewPacedClient(nil, &Socket{calls: make(map[uint64]struct{})}, Pace{
					Limit:    func(usual time.Duration) time.Duration { return usual },
					SyncDisk: func() error { return errors.Join(backoff.Sleep(t.Context(), row.sync), row.failure) },
				}).(*client)
				c.rpc = &slowOpener{pauses: row.pauses}
				begin := time.Now()
				if _, err := c.Open(t.Context(), recoverRequest()); !errors.Is(err, ErrDeadline) || time.Since(begin) != row.want {
					t.Errorf("got %v after %v, want a timeout after %v", err, time.Since(begin), row.want)
				}
			})
		})
	}
}
