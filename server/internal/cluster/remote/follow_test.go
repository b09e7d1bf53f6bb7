package remote

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestReaderWakesAfterTheLeaderHasOpenedThePartition(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	var lookups atomic.Int32
	p.mu.Lock()
	p.open = func(context.Context, string) *errcode.Error {
		if lookups.Add(1) == 1 {
			return errcode.New(errcode.StorageUnavailable, "the partition is still being opened", "try again")
		}
		return nil
	}
	p.mu.Unlock()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	wake := make(chan struct{}, 1)
	to.user.Watch(wake)
	defer to.user.Unwatch(wake)
	done := make(outcomes, 1)
	if err := to.leader.Publish(nil, &record.Record{Value: []byte("v")}, done); err != nil {
		t.Fatal(err)
	}
	if o, err := done.get(); err != nil || o.Err != nil {
		t.Fatal(o.Err, err)
	}
	for to.user.HighWatermark() == 0 {
		select {
		case <-wake:
		case <-time.After(patience):
			t.Fatal("the reader does not wake")
		}
	}
}
