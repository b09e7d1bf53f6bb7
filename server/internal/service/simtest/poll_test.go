package simtest

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// startPoll starts a server with two records in the topic t, and a FETCH that waits for the third. The protocol does not
// confirm the start of a FETCH, but the fake clock advances only when it waits.
func startPoll(t *testing.T) (*testcluster.Broker, *harness.Line) {
	t.Helper()
	b := sim.Start(t, testcluster.Options{Brokers: 1, Alone: true}).Brokers[0]
	scenario.Ask(t, b, "TOPIC CREATE t sync=never", "+OK t")
	scenario.Ask(t, b, "SEND t first", "+OK t/0@0")
	scenario.Ask(t, b, "SEND t second", "+OK t/0@1")
	poll := b.Line()
	poll.Send("FETCH t/0@2 wait=5m\n")
	<-time.After(time.Second)
	return b, poll
}

func TestWaitingFetchReportsTheDeletionOfItsTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, poll := startPoll(t)
		scenario.Ask(t, b, "TOPIC DELETE t", "+OK t")
		scenario.Expect(t, poll, "PART t/0 … TOPIC_DELETED")
	})
}

func TestWaitingFetchReportsThatRecoveryShortenedTheLog(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, poll := startPoll(t)
		segment, err := b.Files().Open(scenario.SegmentsOf(b, "t")[0], vfs.Write)
		scenario.Must(t, err)
		size, err := segment.Size()
		scenario.Must(t, err)
		scenario.Must(t, segment.Truncate(size-1))
		scenario.Must(t, segment.Close())

		scenario.Ask(t, b, "SEND t refused", "-ERR STORAGE_UNAVAILABLE")
		scenario.AwaitAnswer(t, b, "SEND t new", "+OK t/0@1")
		scenario.Expect(t, poll, "PART t/0 … OFFSET_OUT_OF_RANGE")
	})
}
