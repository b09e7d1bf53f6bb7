package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func openingBroker(publishTimeout time.Duration) *Broker {
	b := &Broker{
		opt:     settings{Options: Options{PublishTimeout: publishTimeout}},
		changes: changes{token: make(chan struct{}, 1), over: make(chan struct{})},
	}
	b.opener = newOpener(b)
	return b
}

// openingTopic is a topic whose partitions never finish opening.
func openingTopic(b *Broker, partitions int) *Topic {
	t := &Topic{Meta: catalog.Topic{Name: "t"}, state: newTopicState()}
	queue := &openQueue{}
	for i := range partitions {
		t.lazyPartitions = append(t.lazyPartitions, &lazyPartition{opener: b.opener, queue: queue, topic: t.state, id: i, done: make(chan struct{})})
		t.partitions, t.faults = append(t.partitions, nil), append(t.faults, nil)
	}
	t.state.newest.Store(t)
	return t
}

func TestRequestsForOpeningPartitionsShareOneTimeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := openingBroker(500 * time.Millisecond)
		topic, start := openingTopic(b, 20), time.Now()
		for id := range partition.ID(20) {
			if p, fault := topic.Partition(id); p != nil || fault == nil || fault.Code != errcode.StorageUnavailable {
				t.Fatalf("partition %d: %v, %v", id, p, fault)
			}
		}
		if took := time.Since(start); took != 500*time.Millisecond {
			t.Errorf("20 partitions took %v", took)
		}
	})
}

func TestShutdownEndsTheWaitForAnOpeningPartition(t *testing.T) {
	b := openingBroker(time.Hour)
	topic := openingTopic(b, 1)
	answer := make(chan *errcode.Error, 1)
	go func() {
		_, fault := topic.Partition(0)
		answer <- fault
	}()
	b.EndChanges()
	select {
	case fault := <-answer:
		if fault == nil || fault.Code != errcode.ShuttingDown {
			t.Errorf("%v", fault)
		}
	case <-time.After(time.Minute):
		t.Error("the request still waits")
	}
}
