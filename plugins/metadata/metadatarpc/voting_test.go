package metadatarpc

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// muteConn never answers a call.
type muteConn struct{ grpc.ClientConnInterface }

func (muteConn) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestVotersWaitsForTheGivenTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		_, err := NewVotingClientTimeout(muteConn{}, time.Minute).Voters(t.Context(), metadata.Roster{})
		if err == nil || time.Since(begin) != time.Minute {
			t.Errorf("the call has ended after %v: %v", time.Since(begin), err)
		}
	})
}
