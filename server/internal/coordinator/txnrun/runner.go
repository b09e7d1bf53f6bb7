// Package txnrun runs the transactional ids of one coordinator partition, for one term. It applies the rules of package
// txn, keeps the states in the state log, and has the markers sent.
//
// A state changes in memory first, and is never taken back. No result and no marker leaves before the state is stored, and
// a failed entry is written again. So after a retriable error, the request may still take effect.
//
// # Lock order
//
//   - Runner.mu → statelog.Log.queueMu
package txnrun

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// Log has the methods of statelog.Log that a Runner uses.
type Log interface {
	Append(key string, value []byte, done func(*errcode.Error))
	AppendUrgent(key string, value []byte, done func(*errcode.Error))
	CheckRole(ctx context.Context) *errcode.Error
	Context() context.Context
	Ended() *errcode.Error
}

// Host connects a Runner with the cluster.
type Host interface {
	// ClaimTransaction is called before an id is stored for the first time. It fails if another coordinator has the id.
	ClaimTransaction(ctx context.Context, name string) *errcode.Error
	// SendMarker returns the participants that have not confirmed the marker, and the error of one of them.
	SendMarker(ctx context.Context, m txn.Marker, to txn.Participants) (rest txn.Participants, _ *errcode.Error)
}

// Runner has the transactional ids. It is safe for concurrent use.
type Runner struct {
	// CheckNew returns why no transaction may begin now, or nil. It may be nil, and must be set before the first request.
	CheckNew func() *errcode.Error

	log    Log
	host   Host
	logger *slog.Logger
	tasks  taskset.Set
	wake   chan struct{} // one slot: active has its first id

	mu     sync.Mutex
	ids    map[string]*tracked
	active map[*tracked]struct{} // those that are not idle, or whose completion is not stored
	usage  map[string]*usage     // by user
	hold   *hold                 // may be nil or expired; see holdLocked
}

// tracked is one id. Runner.mu guards it.
type tracked struct {
	name  string
	state txn.State
	write *write           // of the newest revision; nil: it was read from the log
	ended chan struct{}    // closed when the markers are confirmed; nil: none are being sent
	delay *errcode.Error   // why they are not confirmed yet; may be nil
	rest  txn.Participants // with delay: those that have not confirmed
	// connection is the youngest of those that have changed the id in this term.
	connection Connection
	charge     charge
	// opened is the newest serial whose transaction is stored as open, and so may have records. It needs no lock.
	opened atomic.Int64
}

// New returns a runner without ids. Call Load, and then Run, before the first request.
func New(log Log, host Host, logger *slog.Logger) *Runner {
	r := &Runner{log: log, host: host, logger: logger, wake: make(chan struct{}, 1)}
	r.Load(nil)
	return r
}

// Holder is what the holder of an id needs after a request.
type Holder struct {
	Producer txn.Producer `json:"producer"`
	Serial   txn.Serial   `json:"serial"` // of the open or the next transaction
	// IsEnding is true if some participants lack the last marker. The next transaction of the id would wait for them.
	IsEnding bool `json:"is_ending,omitempty"`
}

// Connection numbers the connections of this broker in the order of their age. 0 stands for any other sender.
type Connection uint64

// Request is a change of an id. It has exactly one of the four kinds.
type Request struct {
	Name  string     `json:"name"`
	Init  *txn.Init  `json:"init,omitempty"`
	Add   *txn.Add   `json:"add,omitempty"`
	End   *txn.End   `json:"end,omitempty"`
	Abort *txn.Abort `json:"abort,omitempty"`

	Connection Connection `json:"-"`
}

// ErrLateEnd is the cause of the error for an End that may belong to an earlier transaction, because its holder has used a
// younger connection since. A holder that still waits for the answer repeats the request on a new connection.
var ErrLateEnd = errors.New("a newer connection has used the transactional id, so the request may be that of an earlier transaction")

const (
	// busyWait is how long a request waits for the markers of the previous transaction.
	busyWait = 2 * time.Second
	// markerWait is how long the answer to a decision waits for its markers, so that the client can read its records.
	markerWait = time.Second
)

func newEnv() txn.Env {
	return txn.Env{Now: time.Now(), NewID: func(user string) int64 { return sequence.NewID(user, rand.Uint64()) }}
}

// Do carries out a request.
func (r *Runner) Do(ctx context.Context, q Request) (Holder, *errcode.Error) {
	if q.Init != nil && !r.has(q.Name) {
		if err := r.host.ClaimTransaction(ctx, q.Name); err != nil {
			return Holder{}, err
		}
	}
	for {
		result := r.step(q)
		if result.hold != nil {
			if r.awaitRelease(ctx, result.hold) {
				continue
			}
			return Holder{}, r.confirm(ctx, errHeld)
		}
		if err := r.awaitStored(ctx, q.Name, result.write); err != nil {
			return Holder{}, err
		}
		if result.refusal == txn.ErrBusy && r.awaitMarkers(ctx, result.ended, busyWait) {
			continue
		}
		if result.refusal != nil {
			return Holder{}, r.confirm(ctx, result.refusal)
		}
		result.holder.IsEnding = !r.awaitMarkers(ctx, result.ended, markerWait)
		if q.End != nil && !result.isChange { // a later coordinator may have the next transaction of this epoch
			return result.holder, r.confirm(ctx, nil)
		}
		return result.holder, nil
	}
}

func (r *Runner) has(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ids[name] != nil
}

// confirm returns a refusal, which may be nil, if no later coordinator can have another state.
func (r *Runner) confirm(ctx context.Context, refusal *errcode.Error) *errcode.Error {
	if err := r.log.CheckRole(ctx); err != nil {
		return err
	}
	if err := r.log.Ended(); err != nil {
		return err
	}
	return refusal
}

// awaitMarkers reports whether ended is nil or was closed in time.
func (r *Runner) awaitMarkers(ctx context.Context, ended <-chan struct{}, limit time.Duration) bool {
	if ended == nil {
		return true
	}
	select {
	case <-ended:
		return true
	case <-time.After(limit):
	case <-ctx.Done():
	case <-r.log.Context().Done():
	}
	return false
}

// stepResult is the result of a rule. It holds when its write has succeeded.
type stepResult struct {
	holder   Holder
	refusal  *errcode.Error
	write    *write
	ended    <-chan struct{}
	isChange bool
	hold     *hold // if it is not nil, the request must wait for its end, and the other fields are empty
}

func (r *Runner) step(q Request) stepResult {
	r.mu.Lock()
	defer r.mu.Unlock()
	env := newEnv() // with the lock, so that no state has a later time
	t := r.ids[q.Name]
	if t == nil {
		t = &tracked{name: q.Name}
	}
	r.advanceLocked(t, env)
	if q.Add != nil && t.state.Phase != txn.Open && r.CheckNew != nil {
		if err := r.CheckNew(); err != nil {
			return stepResult{refusal: err}
		}
	}
	isCommit := q.End != nil && q.End.Commit && t.state.Phase == txn.Open
	if isCommit && r.holdLocked() != nil {
		return stepResult{hold: r.hold}
	}
	next := t.state
	refusal := q.apply(&next, env)
	isChange := next.Revision != t.state.Revision
	if isChange {
		if err := r.admitLocked(t, q, &next); err != nil {
			return stepResult{refusal: err}
		}
		t.state = next
		if q.Init != nil || q.Connection > t.connection { // a new holder may have connected before the former one
			t.connection = q.Connection
		}
		r.ids[t.name] = t
		r.changedLocked(t)
	}
	return stepResult{Holder{Producer: next.Producer, Serial: next.Serial}, refusal, r.newestWriteLocked(t), t.ended, isChange, nil}
}

func (q Request) apply(s *txn.State, env txn.Env) *errcode.Error {
	switch {
	case q.Init != nil:
		return s.Init(env, *q.Init)
	case q.Add != nil:
		return s.Add(env, *q.Add)
	case q.End != nil:
		return s.End(env, *q.End)
	case q.Abort != nil:
		return s.Abort(env, *q.Abort)
	}
	return errcode.New(errcode.NotSupported, "this broker does not know the request about a transaction", "upgrade all brokers to the same version")
}

// admitLocked refuses a change for a reason that the rules cannot see.
func (r *Runner) admitLocked(t *tracked, q Request, next *txn.State) *errcode.Error {
	isOverridden := q.Connection != 0 && q.Connection < t.connection
	switch {
	case q.End != nil && !q.End.NewEpoch && isOverridden:
		return errcode.Wrap(errcode.TransactionBusy, ErrLateEnd, ErrLateEnd.Error(), "connect again")
	case q.Add != nil, !t.state.IsUsed():
		return r.makeRoomLocked(next.User, t, next.Updated)
	}
	return nil
}

// changedLocked stores a new revision, and begins the work that it causes.
func (r *Runner) changedLocked(t *tracked) {
	t.write = r.appendLocked(t)
	r.chargeLocked(t)
	r.activateLocked(t)
}
