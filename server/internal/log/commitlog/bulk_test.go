package commitlog

import (
	"cmp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// One partition has the only turn, and its disk takes the group after 10 ms or never. Another one gets two batches.
func TestBulkGroupsTakeTurnsAndWaitForALimitedTime(t *testing.T) {
	const short, never = 10 * time.Millisecond, time.Hour
	for name, c := range map[string]struct {
		bytes        int
		bulk, synced bool
		held, waited time.Duration
		groups       []int // records of each
		second       int   // bytes of the second batch, if they differ
	}{
		"bulk":         {64 << 10, true, true, short, short, []int{2}, 0},
		"hanging disk": {64 << 10, true, true, never, bulkWaitMax, []int{2}, 0},
		"other sender": {64 << 10, false, true, never, 0, []int{1, 1}, 0},
		"no sync":      {64 << 10, true, false, never, 0, []int{1, 1}, 0},
		"cannot grow":  {64 << 10, true, true, never, 0, []int{1, 1}, groupBytesMax},
		"large":        {KeepBytesLeast, true, true, never, 0, []int{1, 1}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			defer func(was chan struct{}) { bulkTurns = was }(bulkTurns)
			synctest.Test(t, func(t *testing.T) {
				bulkTurns = make(chan struct{}, 1)
				slow, fast, outcomes := &gatedLog{gate: make(chan struct{})}, &gatedLog{gate: make(chan struct{})}, make(settled, 2)
				close(fast.gate)
				var groups []int
				first := Open(storage.Partition{Topic: "a"}, slow, Options{Set: Settings{SyncsGroups: true}})
				second := Open(storage.Partition{Topic: "b"}, fast, Options{Set: Settings{SyncsGroups: c.synced},
					Observe: func(records, _ int, _ time.Duration, _ error) { groups = append(groups, records) }})
				produce := func(p *Partition, b Batches, to Completion) {
					if err := p.Produce(nil, b, to); err != nil {
						t.Error(err)
					}
					synctest.Wait()
				}
				begin := time.Now()
				time.AfterFunc(c.held, func() { close(slow.gate) })
				produce(first, Batches{Bytes: batchOf(64 << 10), Records: 1, Bulk: true}, nobody{})
				produce(second, Batches{Bytes: batchOf(c.bytes), Records: 1, Bulk: c.bulk}, outcomes)
				produce(second, Batches{Bytes: batchOf(cmp.Or(c.second, c.bytes)), Records: 1, Bulk: c.bulk}, outcomes)
				if a, b := <-outcomes, <-outcomes; a.Err != nil || b.Err != nil || time.Since(begin) != c.waited || !slices.Equal(groups, c.groups) {
					t.Errorf("%v and %v after %s, in the groups %v", a.Err, b.Err, time.Since(begin), groups)
				}
				first.Close(errcode.New(errcode.ShuttingDown, "", ""))
				if second.Close(errcode.New(errcode.ShuttingDown, "", "")); len(bulkTurns) > 0 {
					t.Error("a turn was not returned")
				}
			})
		})
	}
}
