package manifest

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// mistake is a rule that the leaders of a walk break.
type mistake string

const (
	unconditional   mistake = "manifests are written without a condition"
	ignoresSweeps   mistake = "an upload is committed after a sweep"
	listsLate       mistake = "a sweep lists after its commit"
	evictsEarly     mistake = "records are evicted before the commit"
	ignoresEpochs   mistake = "a leader ignores later epochs"
	ignoresOwner    mistake = "a leader ignores the owner"
	ignoresConflict mistake = "a copy uploads without comparing its log"
	relistsAll      mistake = "a takeover lists an object from before a sweep"
)

const walkDelay = 60 // steps for which an expired object stays

// world is a bucket with leaders that never learn of their end. Each request can be lost, arrive late, or lose its answer.
type world struct {
	random  *rand.Rand
	mistake mistake
	now     int64
	events  []func()

	stored  Manifest
	version int
	objects map[string]upload
	expired map[string]int64 // when each object left the log
	owner   string
	epoch   record.Epoch
	ordered record.Offset // the highest start that a leader has decided
	leaders []*walker
	deleted int
	err     error
}

type upload struct {
	base, next record.Offset
	log        *walker
	footer     *Footer
}

// walker is a leader. From fork on, its log has other records than all others, as a restored copy has.
type walker struct {
	Leader
	*world
	known      Manifest
	version    int
	start, end record.Offset
	fork       record.Offset
	branch     uint32
	isBusy     bool
}

func (w *world) failf(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf(format, args...)
	}
}

func (l *walker) batchID(next record.Offset) BatchID {
	if next > l.fork {
		return BatchID{Next: next, CRC: l.branch}
	}
	return BatchID{Next: next}
}

// request runs apply and then done, unless the leader gives up.
func (l *walker) request(apply, done func()) {
	giveUp := func() { l.isBusy = false }
	switch l.random.IntN(12) {
	case 0:
		l.events = append(l.events, giveUp)
	case 1:
		l.events = append(l.events, giveUp, func() { l.after(l.random.IntN(40), apply) })
	default:
		l.events = append(l.events, func() {
			apply()
			l.after(l.random.IntN(3), done)
		})
	}
}

func (w *world) after(turns int, event func()) {
	if turns == 0 {
		w.events = append(w.events, event)
		return
	}
	w.events = append(w.events, func() { w.after(turns-1, event) })
}

func (l *walker) claim(m Manifest) (Manifest, error) {
	as := l.Leader
	if l.mistake == ignoresEpochs {
		m.Epoch = min(m.Epoch, as.Epoch)
	}
	if l.mistake == ignoresOwner {
		as.Owner = m.Owner
	}
	err := m.Compare(Log{Start: l.start, End: l.end, Last: l.batchID(m.End)})
	if err != nil && l.mistake != ignoresConflict {
		return m, err
	}
	return as.Claim(m, l.start, l.now)
}

// commit applies a rule as tier.Log does.
func (l *walker) commit(rule func(Manifest) (Manifest, error), done func()) {
	next, err := l.claim(l.known)
	if err == nil {
		next, err = rule(next)
	}
	if err != nil {
		l.reload(l.rest)
		return
	}
	replaced := l.version
	written := 0
	l.request(func() {
		if replaced == l.world.version || l.mistake == unconditional {
			l.store(l.Leader, next)
			written = l.world.version
		}
	}, func() {
		if written == 0 {
			l.reload(func() { l.commit(rule, done) })
			return
		}
		l.known, l.version = next, written
		done()
	})
}

func (l *walker) rest() { l.isBusy = false }

func (l *walker) reload(done func()) {
	var m Manifest
	var version int
	l.request(func() { m, version = l.stored, l.world.version }, func() {
		l.known, l.version = m, version
		done()
	})
}

func (w *world) store(by Leader, next Manifest) {
	if by.Owner != w.stored.Owner || by.Epoch < w.stored.Epoch {
		w.failf("%+v has replaced the manifest of %s in epoch %d", by, w.stored.Owner, w.stored.Epoch)
	}
	if next.Start < w.stored.Start || next.End < w.stored.End || next.Start > w.ordered {
		w.failf("[%d, %d) follows [%d, %d)", next.Start, next.End, w.stored.Start, w.stored.End)
	}
	for _, e := range next.Expired {
		wasListed := slices.ContainsFunc(w.stored.Objects, func(o Object) bool { return o.Name == e.Name })
		if wasListed { // an earlier sweep may be deleting a stray
			w.expired[e.Name] = e.Since
		}
	}
	w.stored = next
	w.version++
}

func (l *walker) upload() {
	base := l.known.End
	next := min(l.end, base+1+record.Offset(l.random.IntN(5)))
	if next <= base {
		l.rest()
		return
	}
	u := Upload{Object: Object{Name: ObjectName(base, l.random.Uint64()), Base: base, Next: next}, Last: l.batchID(next), Sweeps: l.known.Sweeps}
	footer := &Footer{Upload: u, Leader: l.Leader, Previous: l.batchID(base), Listed: l.known.End}
	if l.mistake == relistsAll {
		footer.Sweeps = math.MaxInt32
	}
	l.request(func() { l.objects[u.Name] = upload{base, next, l, footer} }, func() {
		if l.mistake == evictsEarly {
			l.start = next
		}
		l.commit(func(m Manifest) (Manifest, error) {
			if l.mistake == ignoresSweeps {
				u.Sweeps = m.Sweeps
			}
			return m.Add(&u)
		}, func() {
			l.start = max(l.start, l.known.End-record.Offset(l.random.IntN(4)))
			l.rest()
		})
	})
}

func (l *walker) trim() {
	to := min(l.end, l.known.Start+record.Offset(l.random.IntN(6)))
	l.ordered = max(l.ordered, to)
	l.commit(func(m Manifest) (Manifest, error) { return m.Trim(to, l.now), nil }, func() {
		l.start = max(l.start, to)
		l.rest()
	})
}

// sweep does not spare young uploads, so that no rule depends on that.
func (l *walker) sweep() {
	var listed []string
	list := func() { listed = slices.Sorted(maps.Keys(l.objects)) }
	l.request(list, func() {
		l.commit(func(m Manifest) (Manifest, error) { return m.Sweep(l.now - walkDelay), nil }, func() {
			if l.mistake == listsLate {
				list()
			}
			garbage := l.known.Garbage(listed)
			l.request(func() { l.delete(garbage) }, l.rest)
		})
	})
}

func (w *world) delete(names []string) {
	for _, name := range names {
		if since, ok := w.expired[name]; ok && w.now < since+walkDelay {
			w.failf("%s is deleted before the delay", name)
		}
		delete(w.objects, name)
		w.deleted++
	}
}

// addLeader elects or restarts a leader, starts a restored copy, or lets another cluster take over.
func (w *world) addLeader() {
	kind := w.random.IntN(6)
	if kind == 0 {
		w.takeOver()
	}
	l := &walker{world: w, fork: 1 << 40, start: w.stored.End, end: w.stored.End}
	if n := len(w.stored.Objects); n > 0 {
		source := w.objects[w.stored.Objects[n-1].Name].log
		l.fork, l.branch = source.fork, source.branch
	}
	switch kind {
	case 1:
		l.fork, l.branch = w.stored.End, w.random.Uint32()
	case 2, 3:
		w.epoch++
	}
	l.Leader = Leader{w.owner, w.epoch}
	l.known, l.version = w.stored, w.version
	w.leaders = append(w.leaders[max(0, len(w.leaders)-2):], l)
}

func (w *world) takeOver() {
	var found Unlisted
	for _, name := range slices.Sorted(maps.Keys(w.objects)) {
		if w.stored.MayLack(name, math.MaxInt64) {
			found.Names = append(found.Names, name)
			found.Footers = append(found.Footers, w.objects[name].footer)
		}
	}
	w.owner += "+"
	w.epoch = 0
	w.stored, _ = w.stored.Complete(found, w.now).TakeOver(w.owner)
	w.version++
}

func (w *world) check() {
	next := w.stored.Start
	var previous *walker
	for _, o := range w.stored.Objects {
		found, ok := w.objects[o.Name]
		if !ok || found.base > next || found.next != o.Next {
			w.failf("offset %d is not in the bucket", next)
			return
		}
		if previous != nil && previous.batchID(o.Base) != found.log.batchID(o.Base) {
			w.failf("two different logs meet at offset %d", o.Base)
		}
		previous = found.log
		next = o.Next
	}
	for _, l := range w.leaders {
		if l.start > next {
			w.failf("a leader has deleted the offsets below %d, and the bucket ends at %d", l.start, next)
		}
	}
}

func walk(seed uint64, broken mistake) *world {
	w := &world{
		random: rand.New(rand.NewPCG(seed, 0)), mistake: broken, owner: "a", stored: New("a"), version: 1,
		objects: map[string]upload{}, expired: map[string]int64{},
	}
	for ; w.now < 1500 && w.err == nil; w.now++ {
		if w.now%100 == 0 {
			w.addLeader()
		}
		l := w.leaders[w.random.IntN(len(w.leaders))]
		l.end++
		if !l.isBusy {
			l.isBusy = true
			[]func(){l.upload, l.upload, l.trim, l.sweep}[w.random.IntN(4)]()
		} else if len(w.events) > 0 {
			i := w.random.IntN(len(w.events))
			event := w.events[i]
			w.events = slices.Delete(w.events, i, i+1)
			event()
		}
		w.check()
	}
	_, err := Decode(w.stored.Encode())
	w.err = errors.Join(w.err, err)
	return w
}

const walks = 1000

func TestWalksWithLateWritesAndStaleLeadersLoseNothing(t *testing.T) {
	deleted := 0
	for seed := range uint64(walks) {
		w := walk(seed, "")
		if w.err != nil {
			t.Fatalf("seed %d, step %d: %v", seed, w.now, w.err)
		}
		deleted += w.deleted
	}
	if deleted < walks {
		t.Errorf("%d walks have deleted only %d objects", walks, deleted)
	}
}

func TestWalksFindEachBrokenRule(t *testing.T) {
	for _, broken := range []mistake{unconditional, ignoresSweeps, listsLate, evictsEarly, ignoresEpochs, ignoresOwner, ignoresConflict, relistsAll} {
		found := false
		for seed := uint64(0); seed < walks && !found; seed++ {
			found = walk(seed, broken).err != nil
		}
		if !found {
			t.Errorf("no walk fails although %s", broken)
		}
	}
}
