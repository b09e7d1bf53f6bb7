package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func slowC() *Survey { return &Survey{Slow: []int32{3}, Dependable: []Incarnation{brokerA, brokerB}} }

func TestLeaderLeavesASlowFollowerOutOnlyIfTheOthersSuffice(t *testing.T) {
	racks := func(a, b, c string) func(*Replica, *Survey) {
		return func(_ *Replica, s *Survey) { s.Racks = map[int32]string{1: a, 2: b, 3: c} }
	}
	for _, test := range []struct {
		name   string
		change func(*Replica, *Survey)
		leaves bool
	}{
		{"two replicas remain", func(*Replica, *Survey) {}, true},
		{"min.insync is 1", func(r *Replica, _ *Survey) { r.settings.MinInSync = 1 }, true},
		{"min.insync equals the replicas", func(r *Replica, _ *Survey) { r.settings.MinInSync = 3 }, false},
		{"one replica would remain with min.insync 1", func(r *Replica, _ *Survey) {
			r.settings.MinInSync = 1
			r.assignment.InSync = []Incarnation{brokerA, brokerC}
		}, false},
		{"the other follower is down or about to stop", func(_ *Replica, s *Survey) { s.Dependable = s.Dependable[:1] }, false},
		{"the leader is about to stop", func(_ *Replica, s *Survey) { s.Dependable = s.Dependable[1:] }, false},
		{"the other follower has registered again", func(_ *Replica, s *Survey) { s.Dependable[1].Number++ }, false},
		{"the other follower lags", func(r *Replica, _ *Survey) { r.leading.followers[2].caughtUp = time.Time{} }, false},
		{"the others span racks", racks("x", "y", "x"), true},
		{"all share a rack", racks("x", "x", "x"), true},
		{"only the others share a rack", racks("x", "x", "y"), false},
		{"only the others have a rack", racks("x", "x", ""), false},
		{"a move keeps the slow replica", func(r *Replica, _ *Survey) { r.assignment.Target = []int32{1, 3, 4} }, false},
		{"a move replaces the slow replica", func(r *Replica, _ *Survey) { r.assignment.Target = []int32{1, 2, 4} }, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			r, s := newLeader(t, 2, Log{}, brokerA, brokerB, brokerC), slowC()
			test.change(r, s)
			step(t, r, begin, Surveyed{s})
			step(t, r, begin, Tick{})
			if leaves := !r.change.keeps(brokerC); leaves != test.leaves {
				t.Errorf("the leader requests %v", r.change.inSync)
			}
		})
	}
}

func TestCommitsWaitForASlowFollowerOnlyWhileItReturns(t *testing.T) {
	r := newLeader(t, 2, Log{}, brokerA, brokerB)
	step(t, r, begin, Surveyed{slowC()})
	empty, full := Fetch{Leader: brokerA, Epoch: 5, LastEpoch: -1}, Fetch{Leader: brokerA, Epoch: 5, Offset: 1, LastEpoch: 5}
	expect(t, step(t, r, begin, Requested{brokerC, empty}), SendRecords{To: brokerC})
	for _, e := range []Event{Publish{Records: 1, Acks: AcksAll}, Appended{1}, Synced{1}, Requested{brokerB, full}} {
		step(t, r, begin, e)
	}
	if r.HighWatermark() != 1 {
		t.Fatal("the commit waits for the slow follower")
	}
	step(t, r, begin, Surveyed{})
	expect(t, step(t, r, begin, Tick{})) // it lacks a committed record
	step(t, r, begin, Requested{brokerC, full})
	if !slices.Contains(r.change.inSync, brokerC) {
		t.Errorf("the leader requests %v", r.change.inSync)
	}
}

func TestSlowFollowerIsBehindOnlyIfItLagsAndLacksRecords(t *testing.T) {
	r := newLeader(t, 2, Log{}, brokerA, brokerB)
	step(t, r, begin, Surveyed{slowC()})
	late := begin.Add(2 * lagMax)
	want := func(name string, now time.Time, brokers ...int32) {
		t.Helper()
		if got := r.SlowAndBehind(now); !slices.Equal(got, brokers) {
			t.Errorf("%s: %v", name, got)
		}
	}
	want("it has not fetched", begin, 3)
	step(t, r, begin, Requested{brokerC, Fetch{Leader: brokerA, Epoch: 5, LastEpoch: -1}})
	want("the partition is idle", late)
	fetch := func(by Incarnation, offset record.Offset, now time.Time) {
		step(t, r, now, Requested{by, Fetch{Leader: brokerA, Epoch: 5, Offset: offset, LastEpoch: 5}})
	}
	commit := func(next record.Offset, now time.Time) {
		for _, e := range []Event{Lease{now.Add(time.Hour)}, Publish{Records: 1, Acks: AcksLeader}, Appended{next}, Synced{next}} {
			step(t, r, now, e)
		}
		fetch(brokerB, next, now)
	}
	commit(1, late)
	want("it lacks a new record", late)
	later := late.Add(2 * lagMax)
	want("it lacks an old record", later, 3)
	commit(2, later)
	fetch(brokerC, 1, later)
	want("it has copied that record late", later, 3)
	fetch(brokerC, 2, later)
	want("it has all records", later)
}

func TestUnfetchedCountsWhatTheLastAnswerHasLeftOut(t *testing.T) {
	r, _ := newFollower(t, 4)
	for highWatermark, want := range map[record.Offset]int64{2: 0, 4: 0, 9: 5} {
		r.following.highWatermark = highWatermark
		if got := r.Unfetched(); got != want {
			t.Errorf("high watermark %d: %d records", highWatermark, got)
		}
	}
}

// survey gives a broker any opinion of the others, whether they run or not.
func (c *cluster) survey(i int) bool {
	if c.machines[i].replica == nil {
		return false
	}
	s := &Survey{Slow: []int32{int32(c.random.IntN(brokers))}}
	s.Dependable = slices.DeleteFunc(slices.Clone(c.current().InSync), func(one Incarnation) bool { return s.IsSlow(one.Broker) })
	return c.step(i, Surveyed{s}) == nil
}

func TestWalkWithSlowDisksFindsNoViolation(t *testing.T) {
	for seed := range *walks {
		f := faults{surveys: true, alarms: seed%4 > 1, moves: seed%2 == 1}
		if violation, _ := walk(seed, 0, f, nil); violation != "" {
			t.Errorf("seed %d: %s", seed, violation)
			walk(seed, 0, f, func(line string) { t.Log(line) })
			return
		}
	}
}

func TestLeaderKeepsRecordsForASlowFollower(t *testing.T) {
	const start, end, none = 10, 20, NoSlowFollower
	needed := &Survey{Slow: []int32{3}, Dependable: []Incarnation{brokerA}}
	for _, test := range []struct {
		name     string
		survey   *Survey
		after    time.Duration // from the first fetch to the check
		again    record.Offset // offset of a fetch before the check; 0: none
		keepFrom record.Offset
		isUrgent bool
		isBehind bool
	}{
		{name: "its disk is not slow", keepFrom: none},
		{name: "it is set aside", survey: slowC(), keepFrom: start},
		{name: "it is needed", survey: needed, keepFrom: start, isUrgent: true},
		{name: "it lacks old records", survey: slowC(), after: 2 * lagMax, keepFrom: start, isUrgent: true, isBehind: true},
		{name: "it has copied some", survey: needed, after: 2 * lagMax, again: start + 1, keepFrom: start + 1, isUrgent: true, isBehind: true},
		{name: "it has copied all", survey: needed, after: 2 * keepMax, again: end, keepFrom: end, isUrgent: true},
		{name: "it cannot empty its log", survey: needed, after: 2 * keepMax, again: 1, keepFrom: none, isBehind: true},
		{name: "it empties its log again", survey: needed, after: 2 * keepMax, again: 2, keepFrom: start, isUrgent: true, isBehind: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newLeader(t, 2, Log{Next: end, HighWatermark: end}, brokerA, brokerB)
			fetch := func(offset record.Offset) Event {
				return Requested{brokerC, Fetch{Leader: brokerA, Epoch: 5, Offset: offset, LastEpoch: -1}}
			}
			for _, e := range []Event{Surveyed{test.survey}, Trimmed{Start: start}, fetch(1)} {
				step(t, r, begin, e)
			}
			now := begin.Add(test.after)
			step(t, r, now, Requested{brokerB, Fetch{Leader: brokerA, Epoch: 5, Offset: end, LastEpoch: -1}})
			if test.again > 0 {
				step(t, r, now, fetch(test.again))
			}
			keepFrom, isUrgent := r.CopiedBySlow(now)
			if behind := r.SlowAndBehind(now); keepFrom != test.keepFrom || isUrgent != test.isUrgent || (behind != nil) != test.isBehind {
				t.Errorf("keeps from %d, urgent: %t, behind: %v", keepFrom, isUrgent, behind)
			}
		})
	}
}

func TestFollowerThatCannotEmptyItsLogIsBehindAlthoughTheStartMoves(t *testing.T) {
	r := newLeader(t, 2, Log{Next: 20, HighWatermark: 20}, brokerA, brokerB)
	fetch := Requested{brokerC, Fetch{Leader: brokerA, Epoch: 5, Offset: 1, LastEpoch: -1}}
	for _, e := range []Event{Surveyed{slowC()}, Trimmed{Start: 10}, fetch, Trimmed{Start: 20}, fetch} {
		step(t, r, begin, e)
	}
	if r.SlowAndBehind(begin.Add(2*lagMax)) == nil {
		t.Error("the follower counts as current")
	}
}

func TestSlowFollowerThatHasNeverFetchedIsBehindAndKeepsNoRecords(t *testing.T) {
	r := newLeader(t, 2, Log{Next: 20, HighWatermark: 20}, brokerA, brokerB)
	step(t, r, begin, Surveyed{slowC()})
	r.leading.progress(brokerC.Broker) // as after its removal from the in-sync set
	if keepFrom, _ := r.CopiedBySlow(begin); keepFrom != NoSlowFollower || r.SlowAndBehind(begin) == nil {
		t.Errorf("keeps from %d, behind: %v", keepFrom, r.SlowAndBehind(begin))
	}
}
