package producer

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
)

func TestBatchInFlightStaysAmongTheLastFive(t *testing.T) {
	oldest := &delivery{numbered: numbered{ordinal: 3}}
	for batches, want := range map[int]bool{3: true, 6: true, 7: false} {
		if n := (numbering{batches: batches}); n.allowsNext(oldest) != want {
			t.Errorf("after batch %d, with batch 3 in flight: want %t", batches, want)
		}
	}
}

func TestLastEpochEndsTheProducerID(t *testing.T) {
	p := newTestProducer(nil)
	defer p.Close()
	p.identity.Store(&identity{id: 7})
	q := newQueue(newTopicProducer(p, "t"), 0)
	q.numbering = numbering{identity: p.identity.Load(), epoch: sequence.EpochMax, next: 9}
	if q.beginEpoch(); q.numbering != (numbering{}) || p.identity.Load() != nil {
		t.Errorf("the queue has %+v, the producer %+v", q.numbering, p.identity.Load())
	}
}
