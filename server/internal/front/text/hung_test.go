package text

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// hungLog is a log whose appends do not return before gate is closed.
type hungLog struct {
	memoryLog
	gate, begun chan struct{}
}

func (h *hungLog) Append(ctx context.Context, g logio.WriteGroup) error {
	select {
	case h.begun <- struct{}{}:
	default:
	}
	<-h.gate
	return h.memoryLog.Append(ctx, g)
}

// The client waits for each answer before it sends the next record. That record may join a group that was already answered
// with TIMEOUT.
func TestPublishOnAHungDiskAnswersEachSend(t *testing.T) {
	c, _ := listener(t, 1<<20)
	c.srv.opt.Publish = time.Second
	peer := talk(t, c)
	c.keepalive.lastInput.Store(1000)
	log := &hungLog{gate: make(chan struct{}), begun: make(chan struct{}, 1)}
	p := commitlog.Open(storage.Partition{Topic: "t", TopicID: "one"}, log, commitlog.Options{
		PublishTimeout: time.Minute, Durable: "disk", Set: commitlog.Settings{MessageBytes: 1 << 20}})
	t.Cleanup(func() {
		close(log.gate)
		p.Close(errcode.New(errcode.ShuttingDown, "", ""))
	})
	for i := range 5 {
		c.pub.message.Record = record.Record{Value: []byte("v")}
		c.queueRecord(&line.Command{Verb: line.Send, Args: [][]byte{[]byte("t")}}, service.Target{Partition: handle.OfPartition(p)})
		if i == 0 {
			<-log.begun
		}
		c.box.Expire(1_000_000)
		if got, err := peer.ReadString('\n'); err != nil || !strings.HasPrefix(got, "-ERR TIMEOUT ") {
			t.Fatalf("SEND %d is answered %q, %v", i+1, got, err)
		}
	}
}

// flushCounter is a subscriber that has got a live message.
type flushCounter struct {
	live.Receiver
	flushes atomic.Int32
}

func (f *flushCounter) Flush() { f.flushes.Add(1) }

// The reader does not flush between the records of recorded subjects. The connection's pending limit is too small to
// hold the records that the partition cannot queue, so the reader blocks.
func TestReaderSendsEarlierLiveMessagesBeforeItWaitsForAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := listener(t, 64<<10)
		log, subscriber := &hungLog{gate: make(chan struct{})}, new(flushCounter)
		p := commitlog.Open(storage.Partition{Topic: "t", TopicID: "one"}, log, commitlog.Options{
			PublishTimeout: time.Minute, Durable: "disk", Set: commitlog.Settings{MessageBytes: 1 << 20}})
		defer p.Close(errcode.New(errcode.ShuttingDown, "", ""))
		var reader sync.WaitGroup
		reader.Go(func() {
			c.live.FlushLater(subscriber)
			for range 5 {
				c.pub.message.Record = record.Record{Value: make([]byte, 700<<10)}
				c.queueRecord(&line.Command{Verb: line.Send, Args: [][]byte{[]byte("t")}}, service.Target{Partition: handle.OfPartition(p)})
			}
		})
		if <-time.After(time.Second); subscriber.flushes.Load() != 1 {
			t.Error("a live message waits for the partition")
		}
		close(log.gate)
		reader.Wait()
	})
}
