package txn

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// bench is an id with a holder, whose steps must have the expected codes.
type bench struct {
	t *testing.T
	State
	env Env
}

func testEnv() Env {
	last := int64(0)
	return Env{Now: time.Unix(1000, 0), NewID: func(string) int64 { last++; return last }}
}

func newBench(t *testing.T) *bench {
	b := &bench{t: t, env: testEnv()}
	b.init(Producer{}, "")
	return b
}

func (b *bench) want(err *errcode.Error, code errcode.Code) {
	b.t.Helper()
	if err == nil && code != "" || err != nil && err.Code != code {
		b.t.Fatalf("got %v, want %q; the state is %+v", err, code, b.State)
	}
}

func in(ids ...partition.ID) Participants {
	return Participants{Partitions: map[string][]partition.ID{"t": ids}}
}

func (b *bench) init(holder Producer, code errcode.Code) {
	b.t.Helper()
	b.want(b.Init(b.env, Init{Timeout: time.Minute, Holder: holder}), code)
}

func (b *bench) open(ids ...partition.ID) Producer {
	b.t.Helper()
	b.want(b.Add(b.env, Add{Producer: b.Producer, Participants: in(ids...)}), "")
	return b.Producer
}

func (b *bench) end(r End, code errcode.Code) {
	b.t.Helper()
	b.want(b.End(b.env, r), code)
}

func (b *bench) run(commit, newEpoch bool, ids ...partition.ID) Producer {
	b.t.Helper()
	p := b.open(ids...)
	b.end(End{p, commit, newEpoch}, "")
	b.Complete(b.Last.Marker)
	return p
}

func TestInitAbortsAndFencesTheFormerHolder(t *testing.T) {
	b := newBench(t)
	former := b.open(0)
	b.init(Producer{}, errcode.TransactionBusy)
	if m := b.Last.Marker; m.Commit || m.Producer.Epoch <= former.Epoch || former.Epoch != 0 {
		t.Fatalf("the marker after %+v is %+v", former, m)
	}
	b.Complete(b.Last.Marker)
	b.init(Producer{}, "")
	b.init(former, errcode.ProducerFenced)
	b.end(End{former, true, false}, errcode.ProducerFenced)
	b.end(End{former, false, true}, errcode.ProducerFenced)
	b.want(b.Add(b.env, Add{Producer: former, Participants: in(0)}), errcode.ProducerFenced)
	b.end(End{Producer: Producer{ID: 99}}, errcode.UnknownTransaction)
	b.end(End{}, errcode.UnknownTransaction)
}

func TestInitOfTheHolderGivesItsRetryTheSameEpoch(t *testing.T) {
	b := newBench(t)
	first := b.Producer
	b.init(first, "")
	b.init(first, "")
	if b.Producer != (Producer{first.ID, 1}) {
		t.Fatalf("the holder is %+v", b.Producer)
	}
	b.init(Producer{}, "")
	b.init(first, errcode.ProducerFenced)
}

func TestInitChecksTimeoutAndUser(t *testing.T) {
	b := newBench(t)
	former := b.Producer
	b.want(b.Init(b.env, Init{}), errcode.BadSetting)
	b.want(b.Init(b.env, Init{Timeout: TimeoutMax + 1}), errcode.BadSetting)
	b.want(b.Init(b.env, Init{Timeout: TimeoutMax, User: "other", OwnOnly: true}), errcode.NotAllowed)
	b.want(b.Abort(b.env, Abort{User: "other", OwnOnly: true, Serial: 1}), errcode.NotAllowed)
	b.want(b.Init(b.env, Init{Timeout: TimeoutMax, User: "other"}), "")
	if b.Producer.ID == former.ID || b.Producer.Epoch == 0 {
		t.Fatalf("another user is %+v", b.Producer)
	}
	b.end(End{Producer: former}, errcode.ProducerFenced)
}

func TestCommitCanBeRepeatedInAnyVersionAlsoWithTheLastEpoch(t *testing.T) {
	for _, epoch := range []int16{0, epochMax} {
		for _, newEpoch := range []bool{false, true} {
			b := newBench(t)
			b.Producer.Epoch = epoch
			p := b.run(true, newEpoch, 0)
			revision := b.Revision
			b.end(End{p, true, false}, "")
			b.end(End{p, true, true}, "")
			b.end(End{p, false, false}, errcode.TransactionState)
			if b.Revision != revision || (b.Producer.ID != p.ID) != (newEpoch && epoch == epochMax) || b.Last.Marker.Producer.ID != p.ID {
				t.Errorf("epoch %d, new epoch %v: %+v", epoch, newEpoch, b.State)
			}
		}
	}
}

func TestEndWithoutATransaction(t *testing.T) {
	b := newBench(t)
	p := b.Producer
	b.end(End{p, true, true}, errcode.TransactionState)
	b.end(End{p, false, false}, errcode.TransactionState)
	b.end(End{p, false, true}, "")
	b.want(b.Add(b.env, Add{Producer: p, Participants: in(0)}), errcode.ProducerFenced)
}

func TestExpireAbortsAndLetsTheHolderRecover(t *testing.T) {
	b := newBench(t)
	p := b.open(0)
	b.env.Now = b.Deadline().Add(-1)
	b.Expire(b.env)
	b.open(1)
	b.env.Now = b.env.Now.Add(1)
	b.Expire(b.env)
	b.end(End{p, true, true}, errcode.TransactionAborted)
	b.end(End{p, false, true}, "")
	b.want(b.Add(b.env, Add{Producer: b.Producer, Participants: in(0)}), errcode.TransactionBusy)
	b.Complete(b.Last.Marker)
	b.init(p, "")
	b.run(true, false, 0)
}

func TestAddVerifiesAndLimitsParticipants(t *testing.T) {
	b := newBench(t)
	verify := Add{Producer: b.Producer, Participants: in(1), VerifyOnly: true}
	b.want(b.Add(b.env, verify), errcode.TransactionState)
	b.open(2)
	before := b.State
	b.want(b.Add(b.env, verify), errcode.TransactionState)
	b.open(1, 1)
	b.want(b.Add(b.env, verify), "")
	many := Participants{Groups: []string{"g"}}
	for id := range partition.ID(ParticipantsMax) {
		many.AddPartition("t", id)
	}
	b.want(b.Add(b.env, Add{Producer: b.Producer, Participants: many}), errcode.TooLarge)
	if before.Participants.Len() != 1 || b.Participants.Len() != 2 {
		t.Errorf("the participants were %v and are %v", before.Participants, b.Participants)
	}
}

func TestAbortOfASerialMakesItsOutcomeFinal(t *testing.T) {
	b := newBench(t)
	b.run(true, true, 0)
	p := b.Producer
	b.want(b.Abort(b.env, Abort{}), errcode.TransactionState)
	b.want(b.Abort(b.env, Abort{Serial: 1}), "")
	b.want(b.Abort(b.env, Abort{Serial: 2}), "")
	b.want(b.Add(b.env, Add{Producer: p, Participants: in(0)}), errcode.TransactionAborted)
	b.init(Producer{}, "")
	for serial, want := range []Outcome{Forgotten, Committed, Aborted, Aborted, Undecided, Forgotten} {
		if got := b.Outcome(Serial(serial)); got != want {
			t.Errorf("serial %d is %s, want %s", serial, got, want)
		}
	}
	for b.Outcome(1) == Committed {
		b.run(false, true, 0)
	}
	if b.Outcome(1) != Forgotten || b.Serial != OutcomesMax+2 {
		t.Errorf("at serial %d, the first is %s", b.Serial, b.Outcome(1))
	}
}

func TestLastSerialLeadsToANewProducerID(t *testing.T) {
	b := newBench(t)
	b.Serial = serialMax - 1
	p := b.run(true, false, 0)
	b.want(b.Add(b.env, Add{Producer: p, Participants: in(0)}), errcode.UnknownTransaction)
	b.init(p, "")
	if b.Serial != 1 || b.Producer.ID == p.ID {
		t.Errorf("the state is %+v", b.State)
	}
}

func TestResolveReportsCommitOnlyIfCertain(t *testing.T) {
	for name, c := range map[string]struct {
		steps func(b *bench)
		want  Outcome // of the first transaction, in partition 0
	}{
		"open":                      {func(b *bench) { b.open(0) }, Undecided},
		"ending":                    {func(b *bench) { b.end(End{b.open(0), true, true}, "") }, Undecided},
		"committed":                 {func(b *bench) { b.run(true, false, 0) }, Committed},
		"aborted":                   {func(b *bench) { b.run(false, true, 0) }, Aborted},
		"the next one is open":      {func(b *bench) { b.run(true, true, 0); b.open(0) }, Committed},
		"a later one is committed":  {func(b *bench) { b.run(false, true, 0); b.run(true, true, 0) }, Forgotten},
		"the coordinator lost it":   {func(*bench) {}, Forgotten},
		"only others are committed": {func(b *bench) { b.run(true, false, 1) }, Forgotten},
	} {
		b := newBench(t)
		u := Unended{Producer: b.Producer, TopicID: "t"}
		c.steps(b)
		if got := b.Resolve(u); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
