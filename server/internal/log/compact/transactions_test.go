package compact

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// outcomes reads the transactions from the log, as a restart without a checkpoint does.
func (m *model) outcomes() *kafkalog.Transactions {
	all := new(kafkalog.Transactions)
	if err := m.Scan(m.t.Context(), 0, m.active().Next, all.Add); err != nil {
		m.t.Fatal(err)
	}
	return all
}

func (m *model) addInTransaction(producer int64, willCommit bool, key, value string) {
	before := maps.Clone(m.want)
	m.add(0, producer, key, value)
	batches := m.batches[m.active().Base]
	batches[len(batches)-1].SetTransactional(true)
	if !willCommit {
		m.want = before
	}
}

func (m *model) addMarker(producer int64, commit bool) {
	b := record.Marker{ProducerID: producer, Commit: commit}.Batch(0)
	b.SetBase(m.active().Next)
	m.store(b)
}

func TestPassesKeepOutcomesThroughCrashesAndLeaveFewMarkers(t *testing.T) {
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := newModel(t, Rules{SegmentBytes: 400, Tombstones: 20 * time.Second})
		m.hasTransactions = true
		m.keysMax = 1 + random.IntN(15)
		clean := func() {
			if first, isOpen := m.outcomes().Open(); isOpen {
				m.Limit = first
			}
			m.Now = m.Now.Add(time.Second)
			m.steps = random.IntN(8) - 1
			if random.IntN(3) == 0 {
				m.roll()
				m.PurgeLimit = m.Cleaned
			}
			m.clean(random.IntN(5) == 0)
		}
		for i := range 50 {
			commits := []bool{random.IntN(2) == 0, random.IntN(2) == 0}
			for range 4 {
				id := random.Int64N(2)
				m.addInTransaction(id, commits[id], fmt.Sprint("k", random.IntN(10)), []string{"", fmt.Sprint(i)}[random.IntN(2)])
				clean()
			}
			for id, commit := range commits {
				m.addMarker(int64(id), commit)
				clean()
			}
			state, _, table := m.replay()
			if !maps.Equal(state, m.want) || !maps.Equal(table.Remembered(), m.table.Remembered()) || m.Limit != m.active().Next {
				t.Fatalf("seed %d, step %d, stable at %d:\n got %v\nwant %v", seed, i, m.Limit, state, m.want)
			}
		}
		m.steps = -1
		m.table = newModel(t, Rules{}).table
		m.addMarker(0, true)
		for range 8 {
			m.Now = m.Now.Add(time.Hour)
			m.PurgeLimit = m.Cleaned
			m.clean(false)
		}
		var left []record.Batch
		for _, s := range m.Segments {
			left = append(left, m.batches[s.Base]...)
		}
		if len(left) != len(m.want)+1 || slices.IndexFunc(left, record.Batch.Transactional) != len(m.want) || m.clean(true) {
			t.Fatalf("seed %d: %d batches remain for %d keys and the last marker", seed, len(left), len(m.want))
		}
	}
}

func TestOpenTransactionCausesOnlyOneRoll(t *testing.T) {
	m := newModel(t, Rules{SegmentBytes: 10})
	for range 5 {
		m.addInTransaction(1, true, "k", "v")
		m.Limit = 0
		m.clean(false)
	}
	if len(m.Segments) != 2 {
		t.Errorf("there are %d segments", len(m.Segments))
	}
}
