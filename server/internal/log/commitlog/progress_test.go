package commitlog

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// modelLog is a replica whose records are offsets of a shared history.
type modelLog struct {
	Progress
	records []record.Offset
	end     record.Offset
}

type modelRecord struct {
	key       int
	tombstone bool
}

// model has replicas that remove tombstones without waiting for each other, so that only the rules protect them.
type model struct {
	*rand.Rand
	history  []modelRecord
	logs     [3]modelLog
	careless bool // the rules are ignored
}

func (m *model) replay(records []record.Offset) map[int]record.Offset {
	state := map[int]record.Offset{}
	for _, o := range records {
		if state[m.history[o].key] = o; m.history[o].tombstone {
			delete(state, m.history[o].key)
		}
	}
	return state
}

func (m *model) between(lo, hi record.Offset) record.Offset {
	return lo + record.Offset(m.Int64N(int64(hi-lo)+1))
}

func within(records []record.Offset, lo, hi record.Offset) []record.Offset {
	return slices.DeleteFunc(slices.Clone(records), func(o record.Offset) bool { return o < lo || o >= hi })
}

// clean runs a pass, which may end before it has rewritten all segments.
func (m *model) clean(l *modelLog) {
	reach, purge := m.between(l.Cleaned, l.end), m.between(0, l.Cleaned)
	l.Reach, l.Purged = max(l.Reach, reach), max(l.Purged, purge)
	newest, done := map[int]record.Offset{}, reach
	for _, o := range within(l.records, l.Cleaned, reach) {
		newest[m.history[o].key] = o
	}
	if m.IntN(4) == 0 {
		done = m.between(0, reach)
	} else {
		l.Cleaned = reach
	}
	l.records = slices.DeleteFunc(l.records, func(o record.Offset) bool {
		return o < done && (newest[m.history[o].key] > o || m.history[o].tombstone && o < purge)
	})
}

func (m *model) step() {
	l, leader := &m.logs[m.IntN(3)], &m.logs[m.IntN(3)]
	switch n := m.IntN(20); {
	case n < 4:
		m.clean(l)
	case leader.end < record.Offset(len(m.history)):
	case n < 9:
		m.history = append(m.history, modelRecord{m.IntN(4), m.IntN(3) == 0})
		leader.records, leader.end = append(leader.records, leader.end), leader.end+1
	case l == leader:
	case n < 17 && l.end < leader.end:
		next, err := l.copying(leader.Origin(), Span{0, l.end}, 0)
		if err != nil && !m.careless {
			*l = modelLog{}
			return
		}
		end := m.between(l.end+1, leader.end)
		*l = modelLog{next, append(l.records, within(leader.records, l.end, end)...), end}
	case n == 18:
		lo := m.between(0, l.end)
		hi := m.between(lo, l.end)
		if next, err := l.repairing(leader.Origin(), lo); err == nil || m.careless {
			l.Progress, l.records = next, slices.Concat(within(l.records, 0, lo), within(leader.records, lo, hi), within(l.records, hi, l.end))
		}
	case n == 19:
		l.end = m.between(0, l.end)
		l.Progress, l.records = l.fitted(Span{0, l.end}, false), within(l.records, 0, l.end)
	}
}

// diverges reports whether a complete log ever gives another state than the history.
func (m *model) diverges(t *testing.T) bool {
	var all []record.Offset
	for range 300 {
		if m.step(); len(all) < len(m.history) {
			all = append(all, record.Offset(len(all)))
		}
		for _, l := range m.logs {
			if o := l.Origin(); !m.careless && (o.Purged > o.Clean || o.Clean > o.Reach) {
				t.Fatalf("the invariant does not hold: %+v", l.Progress)
			}
			if int(l.end) == len(all) && !maps.Equal(m.replay(l.records), m.replay(all)) {
				return true
			}
		}
	}
	return false
}

func TestCopiedAndRepairedLogsNeverBringADeletedKeyBack(t *testing.T) {
	noticed := false
	for seed := range uint64(2000) {
		if (&model{Rand: rand.New(rand.NewPCG(seed, 0))}).diverges(t) {
			t.Fatalf("seed %d: a log gives another state than the history", seed)
		}
		noticed = noticed || (&model{Rand: rand.New(rand.NewPCG(seed, 0)), careless: true}).diverges(t)
	}
	if !noticed {
		t.Error("no key has returned without the rules")
	}
}

func TestIncompleteCopyAfterAnUncleanElection(t *testing.T) {
	p, err := Progress{}.copying(Origin{Clean: 80, Reach: 90, Purged: 70}, Span{}, 3)
	if err != nil || p.MayLackValues(50, 3) || p.MayLackValues(90, 4) || !p.MayLackValues(50, 4) {
		t.Errorf("as a follower: %+v, %v", p, err)
	}
	if got := p.fitted(Span{0, 50}, true).Origin(); got != (Origin{50, 50, 50}) {
		t.Errorf("as the leader: %+v", got)
	}
}
