package etcd

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

func TestRenewDuringASearchAsksTheLastServerBrieflyAndPromisesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var waits []time.Duration
		hang := func(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
			begin := time.Now()
			<-ctx.Done()
			waits = append(waits, time.Since(begin))
			return nil, ctx.Err()
		}
		conn, err := grpc.NewClient("passthrough:///never-dialled", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStreamInterceptor(hang))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		l := newLink(options())
		l.set(&member{conn: conn}, nil)
		l.set(nil, nil) // a probe is late
		n := &session{store: &Store{link: l}, life: t.Context()}
		if until, err := n.Renew(t.Context()); !until.IsZero() || !errors.Is(err, metadata.ErrUnavailable) {
			t.Errorf("got %v, %v", until, err)
		}
		if len(waits) != 1 || waits[0] != extendTime {
			t.Errorf("the extensions have waited for %v, want one with %v", waits, extendTime)
		}
	})
}
