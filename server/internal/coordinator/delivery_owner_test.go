package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func TestRevokedPartitionStaysWhileRecordsAreInFlight(t *testing.T) {
	type row struct {
		acked      int // of the two records in flight
		wait       time.Duration
		isReleased bool
	}
	runRows(t, map[string]row{
		"one in flight":  {0, 0, false},
		"none in flight": {1, 0, true},
		"timeout":        {0, releaseTime, true},
	}, func(f *fixture, row row) {
		f.create(ordered+"max_ack_pending=2", "")
		r := f.subscribe()
		g := f.group()
		g.mu.Lock()
		r.consumer.Revoke(groupName, g.state.Generation(), []group.Partition{onlyPartition})
		g.mu.Unlock()
		f.ack(r, row.acked)
		f.pass(row.wait)
		f.expect("delivered", r.got, offsets{0, 1})
		f.expect("released", g.sender.partitionLocked(onlyPartition) == nil, row.isReleased)
		f.expectStored(fmt.Sprint(row.acked + 1))
	})
}
