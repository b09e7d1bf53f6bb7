package limits

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

func message(subject string, size int, now int64, headers ...string) record.Record {
	r := record.Record{Timestamp: now, Value: make([]byte, size)}
	for i := 0; i < len(headers); i += 2 {
		r.Headers = append(r.Headers, record.Header{Key: []byte(headers[i]), Value: []byte(headers[i+1])})
	}
	jetstream.SetSubject(&r, []byte(subject))
	return r
}

// model applies the rules in the plainest way.
type model struct {
	rules Rules
	log   []record.Record
	live  []record.Offset
}

func (m *model) stored(off record.Offset) *jetstream.Stored {
	return new(jetstream.ReadStored(&m.log[off], nil, m.rules.Allowed))
}

func (m *model) bytes() (n int64) {
	for _, off := range m.live {
		n += int64(m.stored(off).Size(false))
	}
	return n
}

func (m *model) of(subject []byte) []record.Offset {
	return slices.DeleteFunc(slices.Clone(m.live), func(off record.Offset) bool { return string(m.stored(off).Subject) != string(subject) })
}

func (m *model) remove(all ...record.Offset) {
	m.live = slices.DeleteFunc(slices.Clone(m.live), func(off record.Offset) bool { return slices.Contains(all, off) })
}

func (m *model) limit() {
	for _, off := range m.live {
		if m.rules.PerSubject > 0 {
			same := m.of(m.stored(off).Subject)
			m.remove(same[:max(len(same)-int(m.rules.PerSubject), 0)]...)
		}
	}
	for m.rules.MaxMsgs > 0 && len(m.live) > int(m.rules.MaxMsgs) || m.rules.MaxBytes > 0 && m.bytes() > m.rules.MaxBytes {
		m.live = m.live[1:]
	}
}

func (m *model) add(r record.Record) {
	off := record.Offset(len(m.log))
	m.log = append(m.log, r)
	switch s := m.stored(off); s.Rollup {
	case jetstream.RollupAll:
		m.live = nil
	case jetstream.RollupSubject:
		m.remove(m.of(s.Subject)...)
	}
	m.live = append(m.live, off)
	m.limit()
}

func (m *model) expire(now int64) {
	m.live = slices.DeleteFunc(m.live, func(off record.Offset) bool {
		ttl, age := m.stored(off).TTL, time.Duration(now-m.log[off].Timestamp)*time.Millisecond
		return ttl > 0 && age >= ttl || ttl != jetstream.Never && m.rules.MaxAge > 0 && age >= m.rules.MaxAge
	})
}

// leader drives an inventory as a partition does.
type leader struct {
	*Inventory
	shown, stored *removal.Feed
	note          Note
}

func (l *leader) settle(log []record.Record, now int64) {
	for {
		l.Limit()
		l.Expire(now)
		l.shown.Add(l.Take(nil), nil)
		from, wants := l.Wants()
		if !wants {
			return
		}
		for from = l.shown.Next(from); from < l.End() && l.Fill(from, &log[from]); {
			from = l.shown.Next(from + 1)
		}
		if from >= l.End() {
			l.Fill(l.End(), nil)
		}
	}
}

func (l *leader) store() { l.stored, l.note = l.shown.Fork(l.End()), l.Note() }

func (l *leader) restart(log []record.Record, now int64) {
	note := l.note
	if note.Rules.BySubject() {
		note.End, note.Bytes = 0, 0
	}
	l.shown = l.stored.Fork(record.Offset(len(log)))
	l.Inventory = New("t", note, &l.shown.Set, note.Rules.BySubject())
	for off := l.shown.Next(note.End); int(off) < len(log); off = l.shown.Next(off + 1) {
		l.Add(off, &log[off], now)
	}
	l.Skip(record.Offset(len(log)))
	l.settle(log, now)
}

func TestInventoryEqualsTheModelAcrossRestarts(t *testing.T) {
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 1))
		some := func(most int) int64 { return int64(random.IntN(2) * (1 + random.IntN(most))) }
		newRules := func() Rules {
			r := Rules{MaxMsgs: some(60), MaxBytes: some(4000), MaxAge: time.Duration(some(20)) * time.Second}
			if seed%3 > 0 {
				r.PerSubject, r.Rollups, r.TTLs = some(3), true, true
			}
			return r
		}
		m, now := model{rules: newRules()}, int64(1)
		l := leader{stored: new(removal.Feed), note: Note{Rules: m.rules}}
		l.restart(nil, now)
		for step := range 300 {
			now += int64(random.IntN(200))
			m.expire(now)
			l.settle(m.log, now)
			switch n := random.IntN(100); {
			case n < 3:
				l.restart(m.log, now)
			case n < 5:
				l.store()
			case n < 6:
				m.rules = newRules()
				m.limit()
				m.expire(now)
				l.SetRules(m.rules, l.End())
				l.settle(m.log, now)
				l.store()
			case n < 15 && len(m.log) > 0:
				off := record.Offset(len(m.log) - 1 - random.IntN(min(len(m.log), 30)))
				if m.remove(off); !l.Remove(off, nil) {
					l.Remove(off, &m.log[off])
				}
				l.settle(m.log, now)
				l.store()
			default:
				headers := map[int][]string{
					20: {"Nats-Rollup", "sub"}, 21: {"Nats-Rollup", "all"},
					22: {"Nats-TTL", "never"}, 23: {"Nats-TTL", "1s"}, 24: {"Nats-TTL", "3"},
				}[n/2]
				r := message(fmt.Sprint("s.", random.IntN(25)), random.IntN(100), now, headers...)
				m.add(r)
				l.Add(l.End(), &r, now)
				l.settle(m.log, now)
			}
			var live []record.Offset
			for off := l.shown.Next(0); off < l.End(); off = l.shown.Next(off + 1) {
				live = append(live, off)
			}
			if u := l.Usage(); !slices.Equal(live, m.live) || u.Messages != int64(len(live)) || u.Bytes != m.bytes() {
				t.Fatalf("seed %d, step %d, %+v: %+v of %v; want %d bytes of %v", seed, step, m.rules, u, live, m.bytes(), m.live)
			}
			if subject := fmt.Append(nil, "s.", step%25); l.BySubject() && l.Last(subject) != slices.Max(append(m.of(subject), -1)) {
				t.Fatalf("seed %d, step %d: %s ends at %d; want %v", seed, step, subject, l.Last(subject), m.of(subject))
			}
		}
	}
}

func TestLongStreamKeepsOnlyItsOldestMessagesInMemory(t *testing.T) {
	const most = 3 * windowMax
	log := slices.Repeat([]record.Record{message("s", 9, 1)}, 3*most)
	l := leader{stored: new(removal.Feed), note: Note{Rules: Rules{MaxMsgs: most}}}
	l.restart(log, 1)
	if last := l.End() - 1; l.Remove(last, nil) || !l.Remove(last, &log[last]) {
		t.Error("the newest message is in memory, or is not removed")
	}
	if u := l.Usage(); u.Messages != most-1 || u.Bytes != 40*(most-1) || l.shown.Next(0) != 2*most || l.window.size > 2*windowMax {
		t.Errorf("%+v from %d; %d entries", u, l.shown.Next(0), l.window.size)
	}
	if !l.Trim(2*most+1) || l.Trim(l.End()-5) {
		t.Error("only a trim within the window can be counted")
	}
}

func TestTrialSeesTheEarlierRecordsOfItsGroup(t *testing.T) {
	l := leader{stored: new(removal.Feed), note: Note{Rules: Rules{PerSubject: 1, MaxMsgs: 2, MaxBytes: 100, DiscardNew: true}}}
	l.restart([]record.Record{message("a", 9, 1)}, 1)
	var trial Trial
	trial.Begin(l.Inventory)
	next := l.End()
	for _, step := range []struct {
		subject string
		size    int
		refusal string
		last    record.Offset
	}{
		{"b", 30, "maximum bytes exceeded", -1}, {"b", 29, "", 1}, {"c", 0, "maximum messages exceeded", -1},
		{"b", 30, "maximum bytes exceeded", 1}, {"b", 19, "", 2}, {"a", 0, "", 3},
	} {
		r, refusal := message(step.subject, step.size, 1), ""
		if err := trial.Check(&r); err != nil {
			refusal = err.What
		} else {
			trial.Add(next, &r)
			next++
		}
		if last := trial.Last([]byte(step.subject)); refusal != step.refusal || last != step.last {
			t.Errorf("%+v: %q, last %d", step, refusal, last)
		}
	}
	if l.SetRules(Rules{MaxBytes: 1, DiscardNew: true}, l.End()); l.Usage().Messages != 1 {
		t.Errorf("the trial or a lower limit has changed the inventory: %+v", l.Usage())
	}
}

func TestAddDoesNotAllocate(t *testing.T) {
	l := leader{stored: new(removal.Feed), note: Note{Rules: Rules{PerSubject: 1}}}
	l.restart(nil, 1)
	r := message("a.subject.with.a.name.that.is.longer.than.32.bytes", 9, 1, "KV-Operation", "DEL")
	var removed []removal.Range
	if n := testing.AllocsPerRun(1000, func() { l.Add(l.End(), &r, 1); removed = l.Take(removed[:0]) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
