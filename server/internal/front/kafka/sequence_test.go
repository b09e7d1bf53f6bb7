package kafka

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// If a topic is deleted and created again, its partition loses the producer's state while the producer still has
// requests in flight.
func TestBatchAfterLastWrittenBatchMayStartASequence(t *testing.T) {
	var c conn
	send := func(epoch int16, sequence int32, want bool) *outcome {
		t.Helper()
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{})
		batch, o := record.Batch(b.Finish(0, -1)), &outcome{produce: new(produced)}
		if batch.SetProducer(1, epoch, sequence); c.follow(runKey{"a", 0, 1}, batch, o) != want {
			t.Errorf("epoch %d, sequence %d: want %t", epoch, sequence, want)
		}
		return o
	}
	written := send(0, 0, true)
	send(0, 1, false)
	written.Resolved(handle.Outcome{})
	send(0, 2, false)
	send(0, 1, true)
	send(0, 2, false)
	send(1, 0, true)
	send(1, 1, false)
}
