package txn

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// A walk runs two rival holders of one id. Every message and every answer can be lost, late or repeated. The coordinator
// restarts, transactions time out, and an operator aborts them.

type walkRules struct {
	newEpoch       bool // the holders use the second part of KIP-890
	lateRequests   bool // those of a holder may arrive after it has gone on
	ignoresSerials bool // a seeded fault of the partitions
}

type walk struct {
	walkRules
	random        *rand.Rand
	env           Env
	state, stored State
	network       []func()
	logs          [2]walkLog
	confirmed     map[Marker][2]bool
	transfers     []*transfer
}

// transfer is a transaction with one record for each partition.
type transfer struct {
	visible                [2]bool
	wantsCommit, committed bool // as its holder sees it
}

type walkLog struct {
	open  map[int64][]*transfer // by producer id
	ended map[int64]Serial
}

type walkHolder struct {
	producer Producer
	transfer *transfer
	step     int // 0: Init; 1 and 2: the partitions; 3: End
	request  int // answers to earlier ones are ignored
}

func (w *walk) send(deliver func()) { w.network = append(w.network, deliver) }

// store returns the result of a rule, whose change then survives a restart.
func (w *walk) store(err *errcode.Error) *errcode.Error {
	if w.state.Revision != w.stored.Revision {
		w.stored = w.state
	}
	return err
}

// act sends the holder's present request, for the first time or again.
func (w *walk) act(h *walkHolder) {
	sent := *h
	answer := func(err *errcode.Error, producer Producer) {
		w.send(func() {
			if h.request == sent.request && err != ErrBusy {
				w.advance(h, err, producer)
			}
		})
	}
	w.send(func() {
		var err *errcode.Error
		switch {
		case h.request != sent.request && !w.lateRequests:
			return
		case sent.step == 0:
			err = w.store(w.state.Init(w.env, Init{Timeout: time.Minute, Holder: sent.producer}))
		case sent.step == 3:
			err = w.store(w.state.End(w.env, End{sent.producer, sent.transfer.wantsCommit, w.newEpoch}))
		default:
			w.produce(sent, answer)
			return
		}
		answer(err, w.state.Producer)
	})
}

func (w *walk) produce(sent walkHolder, answer func(*errcode.Error, Producer)) {
	id := sent.step - 1
	if err := w.store(w.state.Add(w.env, Add{Producer: sent.producer, Participants: in(partition.ID(id))})); err != nil {
		answer(err, sent.producer)
		return
	}
	serial := w.state.Serial
	w.send(func() {
		log := &w.logs[id]
		if serial <= log.ended[sent.producer.ID] && !w.ignoresSerials {
			answer(errNotAdded, sent.producer)
			return
		}
		log.open[sent.producer.ID] = append(log.open[sent.producer.ID], sent.transfer)
		answer(nil, sent.producer)
	})
}

func (w *walk) advance(h *walkHolder, err *errcode.Error, producer Producer) {
	h.request++
	switch {
	case err != nil && h.step == 0:
		h.producer = Producer{}
		return
	case err != nil:
		h.step = 0
		return
	case h.step == 3:
		h.transfer.committed = h.transfer.wantsCommit
	}
	h.producer = producer
	h.step = h.step%3 + 1
	switch h.step {
	case 1:
		h.transfer = new(transfer)
		w.transfers = append(w.transfers, h.transfer)
	case 3:
		h.transfer.wantsCommit = w.random.IntN(3) > 0
	}
}

func (w *walk) sendMarkers() {
	if w.state.Phase != Ending {
		return
	}
	m := w.state.Last.Marker
	ids := w.state.Last.Participants.Partitions["t"]
	for _, id := range ids {
		w.send(func() { w.writeMarker(id, m) })
	}
	if !slices.ContainsFunc(ids, func(id partition.ID) bool { return !w.confirmed[m][id] }) {
		w.send(func() { w.state.Complete(m) })
	}
}

func (w *walk) writeMarker(id partition.ID, m Marker) {
	log := &w.logs[id]
	if m.Serial <= log.ended[m.Producer.ID] && !w.ignoresSerials {
		return
	}
	for _, t := range log.open[m.Producer.ID] {
		t.visible[id] = t.visible[id] || m.Commit
	}
	delete(log.open, m.Producer.ID)
	log.ended[m.Producer.ID] = m.Serial
	confirmed := w.confirmed[m]
	confirmed[id] = true
	w.confirmed[m] = confirmed
}

// deliver mostly takes one of the newest messages. It may lose it, or keep a copy for later.
func (w *walk) deliver() {
	i := len(w.network) - 1
	if w.random.IntN(5) == 0 {
		i = w.random.IntN(len(w.network))
	}
	message := w.network[i]
	w.network = slices.Delete(w.network, i, i+1)
	switch w.random.IntN(10) {
	case 0:
		return
	case 1, 2:
		w.network = slices.Insert(w.network, 0, message)
	}
	message()
}

func (w *walk) passTime(d time.Duration) {
	w.env.Now = w.env.Now.Add(d)
	w.state.Expire(w.env)
	_ = w.store(nil)
}

// runWalk returns the number of confirmed commits, and the first broken promise.
func runWalk(seed uint64, rules walkRules) (commits int, _ error) {
	w := &walk{walkRules: rules, random: rand.New(rand.NewPCG(seed, 0)), env: testEnv(), confirmed: make(map[Marker][2]bool)}
	for i := range w.logs {
		w.logs[i] = walkLog{make(map[int64][]*transfer), make(map[int64]Serial)}
	}
	_ = w.state.Init(w.env, Init{Timeout: time.Minute})
	w.state.Producer.Epoch = epochMax - 20
	w.stored = w.state
	var holders [2]walkHolder
	for range 3000 {
		switch n := w.random.IntN(400); {
		case n == 0:
			w.passTime(time.Minute)
		case n == 1:
			_ = w.store(w.state.Abort(w.env, Abort{Serial: w.state.Serial}))
		case n < 5:
			w.act(&holders[1])
		case n < 10:
			w.state = w.stored
		case n < 50:
			w.sendMarkers()
		case n < 130 || len(w.network) == 0:
			w.act(&holders[0])
		default:
			w.deliver()
		}
	}
	for w.state.Phase != Idle || len(w.network) > 0 {
		w.passTime(time.Minute)
		w.sendMarkers()
		for len(w.network) > 0 {
			w.deliver()
		}
	}
	for i, t := range w.transfers {
		if t.visible[0] != t.visible[1] || t.visible[0] && !t.wantsCommit || t.committed && !t.visible[0] {
			return 0, fmt.Errorf("transfer %d is %+v", i, *t)
		}
		if t.committed {
			commits++
		}
	}
	if len(w.logs[0].open)+len(w.logs[1].open) > 0 {
		return 0, fmt.Errorf("a transaction hangs: %v", w.logs)
	}
	return commits, nil
}

func TestTransactionsStayAtomicWithLateAndRepeatedMessages(t *testing.T) {
	const seeds = 200
	for name, c := range map[string]struct {
		walkRules
		breaks bool
	}{
		"an epoch per transaction":                 {walkRules{newEpoch: true, lateRequests: true}, false},
		"one epoch, with late batches and markers": {walkRules{}, false},
		"one epoch, with late commits":             {walkRules{lateRequests: true}, true},
		"partitions that ignore serials":           {walkRules{newEpoch: true, ignoresSerials: true}, true},
	} {
		total := 0
		var broken error
		for seed := uint64(0); seed < seeds && broken == nil; seed++ {
			commits, err := runWalk(seed, c.walkRules)
			total += commits
			if err != nil {
				broken = fmt.Errorf("seed %d: %w", seed, err)
			}
		}
		if c.breaks != (broken != nil) || !c.breaks && total < seeds {
			t.Errorf("%s: %d commits, and the fault %v", name, total, broken)
		}
	}
}
