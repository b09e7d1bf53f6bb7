package service

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

type fencedOutcomes struct {
	commitlog.Outcomes
	since record.Epoch
}

func (o fencedOutcomes) LeaderEpoch() record.Epoch { return o.since }

func (f fixture) lead(topic string) LeaderHandle {
	l, err := f.local.Lead(f.Context(), Produce, At{topic, 0, AnyEpoch})
	f.must(err)
	return l
}

func (f fixture) transactional(topic string, by txn.Producer) TransactionalBatch {
	b := batchOf(recordOf("", "x", ""))
	b.SetProducer(by.ID, by.Epoch, 0)
	b.SetTransactional(true)
	l := f.lead(topic)
	admitted, err := l.Admit(f.Context(), b)
	f.must(err)
	return TransactionalBatch{Target: l, Batches: admitted}
}

// openTransaction writes the record x to a topic, and leaves its transaction open.
func (f fixture) openTransaction(name, topic string) KafkaTransaction {
	producer, err := f.local.InitTransactions(f.Context(), KafkaTransaction{Name: name}, time.Minute)
	f.must(err)
	all := []TransactionalBatch{f.transactional(topic, producer)}
	f.local.Enlist(f.Context(), name, false, all)
	f.must(all[0].Err)
	done := fencedOutcomes{make(commitlog.Outcomes, 1), all[0].Target.Since}
	f.must(all[0].Target.Produce(nil, all[0].Batches, done))
	f.must((<-done.Outcomes).Err)
	return KafkaTransaction{Name: name, Producer: producer}
}

// end ends a transaction, and waits until readers of a topic can pass its marker.
func (f fixture) end(by KafkaTransaction, commit bool, topic string) {
	f.must(errorOf(f.local.EndTransaction(f.Context(), by, commit, false)))
	f.awaitDecided(topic)
}

func (f fixture) awaitDecided(topic string) {
	log := f.lead(topic).log
	wake := make(chan struct{}, 1)
	log.Watch(wake)
	defer log.Unwatch(wake)
	for log.ReadBound() < log.HighWatermark() {
		select {
		case <-wake:
		case <-time.After(30 * time.Second):
			f.Fatal("the transaction has not ended")
		}
	}
}

func TestEnlistAcceptsOnlyBatchesOfTheOpenTransaction(t *testing.T) {
	for name, row := range map[string]struct {
		id, topic               string
		epochs                  []int16
		isEnded, isDenied, want bool
	}{
		"added partition": {id: "x", topic: "t", epochs: []int16{0}, want: true},
		"other partition": {id: "x", topic: "u", epochs: []int16{0}},
		"other id":        {id: "y", topic: "t", epochs: []int16{0}},
		"other epoch":     {id: "x", topic: "t", epochs: []int16{1}},
		"mixed producers": {id: "x", topic: "t", epochs: []int16{0, 1}},
		"ended":           {id: "x", topic: "t", epochs: []int16{0}, isEnded: true},
		"denied id":       {id: "x", topic: "t", epochs: []int16{0}, isDenied: true},
	} {
		f := withTopics(t, "t", "u")
		by := f.openTransaction("x", "t")
		if row.isEnded {
			f.end(by, true, "t")
		}
		c := f.local
		if row.isDenied {
			c = f.allow("all, deny produce transaction:x")
		}
		for range 2 { // a refusal must not be cached as a success
			var all []TransactionalBatch
			for _, later := range row.epochs {
				all = append(all, f.transactional(row.topic, txn.Producer{ID: by.Producer.ID, Epoch: by.Producer.Epoch + later}))
			}
			c.Enlist(t.Context(), row.id, true, all)
			expect(t, name, all[len(all)-1].Err == nil, row.want)
			if row.want {
				expect(t, name+": serial", record.Batch(all[0].Batches.Bytes).BaseOffset(), 1)
			}
		}
	}
}
