package kafkaconn

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Transactor writes transactions to partition 0 of topics at a single server. A refusal fails the test.
type Transactor struct {
	t     testing.TB
	conn  *Conn
	state Transaction
}

// NewTransactor becomes the holder of a transactional id.
func NewTransactor(t testing.TB, address, id string) *Transactor {
	return TransactorOn(t, Dial(t, address), id)
}

// TransactorOn is NewTransactor for an open connection.
func TransactorOn(t testing.TB, conn *Conn, id string) *Transactor {
	w := &Transactor{t: t, conn: conn, state: Transaction{ID: id, NewEpochs: true}}
	w.do(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: id, CoordinatorType: 1})
	return w.do(w.state.Init(time.Hour))
}

func (w *Transactor) do(r kmsg.Request) *Transactor {
	w.t.Helper()
	res := w.conn.Ask(r)
	if Code(res) != 0 {
		w.t.Fatalf("%s: %+v", kmsg.NameForKey(r.Key()), res)
	}
	w.state.Follow(res)
	return w
}

// Write adds one batch to the transaction.
func (w *Transactor) Write(topic string, values ...string) *Transactor {
	return w.do(w.state.Produce(topic, 0, values...))
}

// Position adds a group's position in partition 0 of a topic to the transaction.
func (w *Transactor) Position(group, topic string, next int64) *Transactor {
	return w.do(w.state.AddGroup(group)).do(w.state.CommitOffset(group, topic, next))
}

// Commit commits the transaction.
func (w *Transactor) Commit() *Transactor { return w.do(w.state.End(true)) }

// Abort aborts the transaction.
func (w *Transactor) Abort() *Transactor { return w.do(w.state.End(false)) }
