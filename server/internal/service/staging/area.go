// Package staging holds the messages of JetStream's atomic batches until their commit, in the memory of the client's
// broker. So a change of the leader does not end a batch. The limits are those of nats-server.
package staging

import (
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

const (
	messagesMax      = 1000
	streamBatchesMax = 50
	brokerBatchesMax = 1000
	idleMax          = 10 * time.Second // between two messages of a batch
	warningInterval  = time.Minute
)

// Owner is the scope of a batch's id. It includes the user, so that users cannot change each other's batches.
type Owner struct {
	Topic, TopicID string
	User           string
}

type key struct {
	Owner
	id string
}

// Area has the open batches of a broker. It is safe for concurrent use.
type Area struct {
	budget *budget.Budget
	log    *slog.Logger

	mu       sync.Mutex // also guards the open batches
	open     map[key]*Batch
	byStream map[string]int // number of open batches, by topic id
	warned   time.Time
}

// New returns an empty area, which needs no closing.
func New(b *budget.Budget, log *slog.Logger) *Area {
	return &Area{budget: b, log: log, open: make(map[key]*Batch), byStream: make(map[string]int)}
}

// Add adds a copy of a message to its batch. An error ends the batch. If the message commits the batch, Add returns it,
// and the caller must call Free.
func (a *Area) Add(owner Owner, m *Message) (*Batch, *errcode.Error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b, err := a.findLocked(owner, m)
	if err != nil {
		return nil, err
	}
	err = b.add(m)
	if err == nil && !m.Commits {
		b.deadline = time.Now().Add(idleMax)
		return nil, nil
	}
	a.removeLocked(b)
	if err != nil {
		b.Free()
		return nil, err
	}
	return b, nil
}

// findLocked returns the batch of a message, and opens it for the first one.
func (a *Area) findLocked(owner Owner, m *Message) (*Batch, *errcode.Error) {
	switch b := a.open[key{owner, string(m.ID)}]; {
	case b != nil:
		return b, nil
	case m.exceedsCount():
		return nil, tooManyMessages()
	case m.Sequence != 1:
		return nil, jetstream.BatchIncomplete()
	case a.byStream[owner.TopicID] >= streamBatchesMax:
		return nil, jetstream.TooManyBatches(streamBatchesMax, "stream")
	case len(a.open) >= brokerBatchesMax:
		return nil, jetstream.TooManyBatches(brokerBatchesMax, "broker")
	}
	b := &Batch{Partition: m.Partition, key: key{owner, string(m.ID)}, budget: a.budget}
	b.records.Reset(nil)
	b.timer = time.AfterFunc(idleMax, func() { a.expire(b) })
	a.open[b.key] = b
	a.byStream[owner.TopicID]++
	return b, nil
}

func (a *Area) removeLocked(b *Batch) {
	b.timer.Stop()
	delete(a.open, b.key)
	a.byStream[b.key.TopicID]--
	if a.byStream[b.key.TopicID] == 0 {
		delete(a.byStream, b.key.TopicID)
	}
}

func (a *Area) expire(b *Batch) {
	if a.dropIfIdle(b) {
		a.log.Warn("an atomic batch was dropped without a commit; further ones are not logged for a minute",
			"topic", b.key.Topic, "batch", b.key.id, "user", b.key.User)
	}
}

// dropIfIdle ends a batch whose deadline has passed, and reports whether a warning is due.
func (a *Area) dropIfIdle(b *Batch) (warn bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open[b.key] != b {
		return false
	}
	if left := time.Until(b.deadline); left > 0 {
		b.timer.Reset(left)
		return false
	}
	a.removeLocked(b)
	b.Free()
	if time.Since(a.warned) < warningInterval {
		return false
	}
	a.warned = time.Now()
	return true
}
