package replica

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

var (
	begin = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

	brokerA, brokerB, brokerC = Incarnation{1, 1}, Incarnation{2, 1}, Incarnation{3, 1}
)

// step applies an event that must succeed.
func step(t testing.TB, r *Replica, now time.Time, e Event) []Effect {
	t.Helper()
	effects, err := r.Step(now, e)
	if err != nil {
		t.Fatalf("%T: %v", e, err)
	}
	return effects
}

func expect(t *testing.T, got []Effect, want ...Effect) {
	t.Helper()
	if len(got) != len(want) || len(got) > 0 && !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func assigned(leader Incarnation, inSync ...Incarnation) Assigned {
	return Assigned{Latest: true, Assignment: Assignment{Version: 1, Epoch: 5, Leader: leader, Replicas: []int32{1, 2, 3}, InSync: inSync}}
}

// newLeader returns the replica of broker a as the leader of epoch 5, with a lease for an hour.
func newLeader(t testing.TB, minInSync int, l Log, inSync ...Incarnation) *Replica {
	l.Epoch = -1
	r := New(brokerA, Settings{MinInSync: minInSync, LagMax: lagMax}, l)
	step(t, r, begin, Lease{begin.Add(time.Hour)})
	step(t, r, begin, assigned(brokerA, inSync...))
	step(t, r, begin, EpochStored{5})
	return r
}

// newFollower returns the replica of broker b, which has fetched from broker a. The log has the records [0, 4) of epoch 3.
func newFollower(t testing.TB, highWatermark record.Offset) (*Replica, Fetch) {
	r := New(brokerB, Settings{MinInSync: 2, LagMax: lagMax}, Log{Next: 4, HighWatermark: highWatermark, Epochs: []EpochStart{{3, 0}}, Epoch: 3})
	step(t, r, begin, assigned(brokerA, brokerA, brokerB))
	return r, step(t, r, begin, EpochStored{5})[0].(Fetch)
}

func TestSingleBrokerCommitsSyncedRecords(t *testing.T) {
	r := New(brokerA, Settings{MinInSync: 1, LagMax: lagMax}, Log{Epoch: -1})
	alone := assigned(brokerA, brokerA)
	alone.Replicas = []int32{1}
	expect(t, step(t, r, begin, alone), StoreEpoch{Epoch: 5, Leads: true})
	if _, err := r.Step(begin, Publish{Records: 3, Acks: AcksAll}); !errors.Is(err, ErrNotReady) {
		t.Errorf("publish before the epoch is durable: %v", err)
	}
	expect(t, step(t, r, begin, EpochStored{5}))
	expect(t, step(t, r, begin, Publish{Records: 3, Acks: AcksAll}), Append{First: 0, Next: 3, Epoch: 5})
	expect(t, step(t, r, begin, Appended{3}))
	expect(t, step(t, r, begin, Synced{3}), Answer{AcksLeader, 3}, MoveHighWatermark{3}, Answer{AcksAll, 3})
}

func TestLeaderCommitsWhenFollowersHaveSynced(t *testing.T) {
	r := newLeader(t, 2, Log{}, brokerA, brokerB, brokerC)
	step(t, r, begin, Publish{Records: 1, Acks: AcksAll})
	step(t, r, begin, Appended{1})
	expect(t, step(t, r, begin, Synced{1}), Answer{AcksLeader, 1})
	fetch := Fetch{Leader: brokerA, Epoch: 5, Offset: 1, LastEpoch: 5}
	expect(t, step(t, r, begin, Requested{brokerB, fetch}), SendRecords{To: brokerB, First: 1, Next: 1})
	expect(t, step(t, r, begin, Requested{brokerC, fetch}), MoveHighWatermark{1},
		Answer{AcksAll, 1}, SendRecords{To: brokerC, First: 1, Next: 1, HighWatermark: 1})
}

func TestPublishIsRefusedUnlessPreconditionsHold(t *testing.T) {
	late := begin.Add(2 * time.Hour)
	for _, test := range []struct {
		name string
		r    *Replica
		now  time.Time
		acks Acks
		want error
	}{
		{"acks=all with all in sync", newLeader(t, 2, Log{}, brokerA, brokerB), begin, AcksAll, nil},
		{"acks=all with too few in sync", newLeader(t, 3, Log{}, brokerA, brokerB), begin, AcksAll, ErrTooFewInSync},
		{"acks=all with a follower that lags", newLeader(t, 2, Log{}, brokerA, brokerB), late, AcksAll, ErrTooFewInSync},
		{"acks=1 with too few in sync", newLeader(t, 3, Log{}, brokerA, brokerB), begin, AcksLeader, nil},
		{"acks=1 without a lease", newLeader(t, 1, Log{}, brokerA, brokerB), late, AcksLeader, nil},
		{"acks=1 without a lease, alone in sync", newLeader(t, 1, Log{}, brokerA), late, AcksLeader, ErrNoLease},
		{"acks=0 without a lease", newLeader(t, 1, Log{}, brokerA, brokerB), late, AcksNone, nil},
		{"acks=all without a lease", newLeader(t, 1, Log{}, brokerA, brokerB), late, AcksAll, nil},
		{"acks=all without a lease, alone in sync", newLeader(t, 1, Log{}, brokerA), late, AcksAll, ErrNoLease},
		{"not the leader", New(brokerA, Settings{}, Log{}), begin, AcksAll, ErrNotLeader},
	} {
		t.Run(test.name, func(t *testing.T) {
			if _, err := test.r.Step(test.now, Publish{Records: 1, Acks: test.acks}); !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}

func TestAnswerWaitsForLease(t *testing.T) {
	r := newLeader(t, 1, Log{}, brokerA)
	step(t, r, begin, Publish{Records: 1, Acks: AcksLeader})
	step(t, r, begin, Appended{1})
	late := begin.Add(2 * time.Hour)
	expect(t, step(t, r, late, Synced{1}))
	expect(t, step(t, r, late, Lease{late.Add(time.Second)}), Answer{AcksLeader, 1}, MoveHighWatermark{1}, Answer{AcksAll, 1})
}

func TestFormerLeaderAbandonsPublishes(t *testing.T) {
	r := newLeader(t, 1, Log{}, brokerA, brokerB)
	next := assigned(brokerB, brokerA, brokerB)
	next.Version, next.Epoch = 2, 6
	expect(t, step(t, r, begin, next), Abandon{}, StoreEpoch{Epoch: 6})
	expect(t, step(t, r, begin, EpochStored{6}), Fetch{Leader: brokerB, Epoch: 6, LastEpoch: -1})
}

func TestClosedLeaderResignsIfOthersAreInSync(t *testing.T) {
	expect(t, step(t, newLeader(t, 1, Log{}, brokerA, brokerB), begin, Closed{}), Abandon{}, Resign{})
	r := newLeader(t, 1, Log{}, brokerA)
	expect(t, step(t, r, begin, Closed{}), Abandon{})
	if _, err := r.Step(begin, Tick{}); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v", err)
	}
}

func TestNewLeaderServesReadersWhenEarlierEpochsAreCommitted(t *testing.T) {
	r := newLeader(t, 2, Log{Next: 4, HighWatermark: 2, Epochs: []EpochStart{{3, 0}}}, brokerA, brokerB)
	if r.ServesReaders() {
		t.Error("it does with the high watermark at 2")
	}
	step(t, r, begin, Requested{brokerB, Fetch{Leader: brokerA, Epoch: 5, Offset: 4, LastEpoch: 3}})
	if !r.ServesReaders() {
		t.Errorf("it does not with the high watermark at %d", r.HighWatermark())
	}
}

func TestLaggingFollowerLeavesISR(t *testing.T) {
	late := begin.Add(lagMax + time.Second)
	for _, test := range []struct {
		name      string
		minInSync int
		want      []Effect
	}{
		{"above the minimum", 2, []Effect{ChangeInSync{Version: 1, Live: []Incarnation{brokerA}, InSync: []Incarnation{brokerA, brokerC}}}},
		{"at the minimum", 3, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newLeader(t, test.minInSync, Log{}, brokerA, brokerB, brokerC)
			effects := step(t, r, late, Requested{brokerC, Fetch{Leader: brokerA, Epoch: 5, LastEpoch: -1}})
			expect(t, effects[:len(effects)-1], test.want...)
			expect(t, step(t, r, late, Tick{})) // one request at a time
		})
	}
}

func TestInvalidFetchRequestIsRefused(t *testing.T) {
	r := newLeader(t, 2, Log{}, brokerA, brokerB)
	step(t, r, begin, Requested{Incarnation{2, 2}, Fetch{Leader: brokerA, Epoch: 5, LastEpoch: -1}})
	for _, test := range []struct {
		name string
		e    Requested
		want error
	}{
		{"older epoch", Requested{brokerC, Fetch{Epoch: 4}}, ErrOtherEpoch},
		{"newer epoch", Requested{brokerC, Fetch{Epoch: 6}}, ErrOtherEpoch},
		{"older incarnation", Requested{brokerB, Fetch{Epoch: 5}}, ErrOutdated},
		{"another broker", Requested{Incarnation{4, 1}, Fetch{Epoch: 5}}, ErrNotReplica},
	} {
		if _, err := r.Step(begin, test.e); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}

func TestFollowerFetchesAfterSync(t *testing.T) {
	r, fetch := newFollower(t, 0)
	expect(t, []Effect{fetch}, Fetch{Leader: brokerA, Epoch: 5, Offset: 4, LastEpoch: 3})
	received := Received{Fetch: fetch, First: 4, Runs: []Run{{3, 6}, {5, 7}}, HighWatermark: 6}
	expect(t, step(t, r, begin, received), Append{4, 6, 3}, Append{6, 7, 5}, MoveHighWatermark{4})
	expect(t, step(t, r, begin, received)) // a copy of the answer
	expect(t, step(t, r, begin, Appended{6}))
	expect(t, step(t, r, begin, Appended{7}))
	expect(t, step(t, r, begin, Synced{7}), MoveHighWatermark{6}, Fetch{Leader: brokerA, Epoch: 5, Offset: 7, LastEpoch: 5})
}

func TestFollowerRejectsAnswer(t *testing.T) {
	for _, test := range []struct {
		name   string
		answer func(f Fetch) Event
		want   error
	}{
		{"gap", func(f Fetch) Event { return Received{Fetch: f, First: 5, Runs: []Run{{5, 6}}} }, ErrBadAnswer},
		{"epoch goes back", func(f Fetch) Event { return Received{Fetch: f, First: 4, Runs: []Run{{5, 6}, {4, 7}}} }, ErrBadAnswer},
		{"epoch of the future", func(f Fetch) Event { return Received{Fetch: f, First: 4, Runs: []Run{{6, 6}}} }, ErrBadAnswer},
		{"empty run", func(f Fetch) Event { return Received{Fetch: f, First: 4, Runs: []Run{{5, 4}}} }, ErrBadAnswer},
		{"divergence behind the end", func(f Fetch) Event { return Diverged{f, 3, 4} }, ErrBadAnswer},
		{"divergence below the high watermark", func(f Fetch) Event { return Diverged{f, 3, 1} }, ErrCommittedLost},
		{"start within the log", func(f Fetch) Event { return OutOfRange{f, 3} }, ErrBadAnswer},
	} {
		t.Run(test.name, func(t *testing.T) {
			r, fetch := newFollower(t, 2)
			if _, err := r.Step(begin, test.answer(fetch)); !errors.Is(err, test.want) {
				t.Fatalf("got %v, want %v", err, test.want)
			}
			if test.want == ErrBadAnswer {
				expect(t, step(t, r, begin, Tick{}), fetch)
			}
		})
	}
}

func TestFollowerTruncatesWhereEpochsDiffer(t *testing.T) {
	r, fetch := newFollower(t, 2)
	expect(t, step(t, r, begin, Diverged{fetch, 3, 2}), Truncate{2})
	expect(t, step(t, r, begin, Truncated{}), Fetch{Leader: brokerA, Epoch: 5, Offset: 2, LastEpoch: 3})
}

func TestFollowerRestartsWhereLeaderStarts(t *testing.T) {
	l := newLeader(t, 1, Log{Start: 9, Next: 12, HighWatermark: 12, Epochs: []EpochStart{{2, 0}, {4, 8}}}, brokerA)
	r, fetch := newFollower(t, 2)
	expect(t, step(t, l, begin, Requested{brokerB, fetch}), SendStart{To: brokerB, Start: 9})
	expect(t, step(t, r, begin, OutOfRange{fetch, 9}), Restart{9})
	next := step(t, r, begin, Truncated{})
	expect(t, next, Fetch{Leader: brokerA, Epoch: 5, Offset: 9, LastEpoch: -1})
	expect(t, step(t, l, begin, Requested{brokerB, next[0].(Fetch)}), SendRecords{To: brokerB, First: 9, Next: 12, HighWatermark: 12})
}

func TestEpochsEnd(t *testing.T) {
	log := epochs{{2, 10}, {4, 20}, {7, 30}}
	for _, test := range []struct {
		epoch, found record.Epoch
		end          record.Offset
	}{{1, 1, 10}, {2, 2, 20}, {3, 2, 20}, {4, 4, 30}, {7, 7, 40}, {9, 7, 40}} {
		if found, end := log.end(test.epoch, 40); found != test.found || end != test.end {
			t.Errorf("epoch %d: got %d, %d, want %d, %d", test.epoch, found, end, test.found, test.end)
		}
	}
	if got := slices.Clone(log).truncate(20); !slices.Equal(got, log[:1]) {
		t.Errorf("truncated to 20: %v", got)
	}
}

// BenchmarkSingleBroker measures what a write group costs on a single broker.
func BenchmarkSingleBroker(b *testing.B) {
	r := newLeader(b, 1, Log{}, brokerA)
	r.assignment.Replicas = []int32{1}
	b.ReportAllocs()
	for b.Loop() {
		_, err1 := r.Step(begin, Publish{Records: 1, Acks: AcksAll})
		_, err2 := r.Step(begin, Appended{r.log.next})
		_, err3 := r.Step(begin, Synced{r.log.next})
		if err := errors.Join(err1, err2, err3); err != nil {
			b.Fatal(err)
		}
	}
	if r.HighWatermark() != r.log.next {
		b.Errorf("high watermark %d, end %d", r.HighWatermark(), r.log.next)
	}
}

func TestFormerLeaderLacksNoRecordsOfEarlierEpochs(t *testing.T) {
	r := newLeader(t, 1, Log{Next: 7, Epochs: []EpochStart{{Epoch: 4}}}, brokerA)
	for broker, lag := range r.Behind(0) {
		t.Errorf("broker %d lacks %d records", broker, lag)
	}
}
