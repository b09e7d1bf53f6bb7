package outbox

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// hungLog is an empty log whose appends do not return before gate is closed.
type hungLog struct {
	commitlog.Log
	gate chan struct{}
}

func (hungLog) End() record.Offset     { return 0 }
func (hungLog) Durable() record.Offset { return 0 }
func (hungLog) Epoch() record.Epoch    { return 0 }
func (hungLog) Stats() logio.Stats     { return logio.Stats{} }

func (h hungLog) Append(context.Context, logio.WriteGroup) error {
	<-h.gate
	return logio.ErrUnknown
}

func heapBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// The partition keeps the answers that have timed out, and the connection no longer counts them.
func TestLoansCoverTheMemoryOfTimedOutPublishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 16 << 20
		b, log := New(Options{Limit: limit}), hungLog{gate: make(chan struct{})}
		p := commitlog.Open(storage.Partition{Topic: "t"}, log, commitlog.Options{PublishTimeout: time.Minute, Set: commitlog.Settings{MessageBytes: 1 << 20}})
		defer p.Close(errcode.New(errcode.ShuttingDown, "", ""))
		defer close(log.gate)
		r, before := record.Record{Value: make([]byte, 100)}, 0
		for {
			a := b.Reserve(Request{Partition: handle.OfPartition(p), Report: ReportNone})
			if p.Publish(nil, &r, a) != nil {
				break
			}
			a.TimeOut()
			if room(b); before == 0 && b.pending.lent > 0 {
				before = heapBytes()
			}
		}
		if used := heapBytes() - before; before == 0 || used > limit {
			t.Errorf("loans of %d bytes use %d bytes", b.pending.lent, used)
		}
	})
}
