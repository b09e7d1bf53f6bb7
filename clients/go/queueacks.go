package trunkline

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

// QueueRecord is a record that a QueueConsumer has received.
type QueueRecord struct {
	Record
	from  *QueueConsumer
	reply string    // subject for acknowledgements; empty: the record needs none
	until time.Time // afterwards the server delivers the record again, unless it is extended; used while the record waits
}

// Ack reports that the record is processed. It does not wait for the server. After a lost connection the consumer sends the
// acknowledgement again. If the server crashes within some milliseconds, it may deliver the record again; AckSync excludes
// that.
//
// If the group shares partitions, Ack is also for all earlier records of the partition.
//
// Ack, AckSync, Nak, Term and InProgress return ErrInvalid if the group does not have ack=explicit, and ErrClosed after
// Close.
func (r *QueueRecord) Ack() error { return r.send("+ACK") }

// AckSync acknowledges the record and returns when the server has stored that. It retries until ctx ends.
// It returns a *ServerError with STALE_GENERATION if the server cannot tell that the delivery was of its record, as after
// a restore or a failover. A record that still exists is then delivered again.
func (r *QueueRecord) AckSync(ctx context.Context) error {
	if needed, err := r.check(); !needed {
		return err
	}
	ctx, cancel := link.Until(ctx, r.from.stop)
	defer cancel()
	if err := r.from.acks.sync(ctx, r.reply); err != nil {
		return fmt.Errorf("acknowledge %s/%d@%d: %w", r.Topic, r.Partition, r.Offset, err)
	}
	return nil
}

// Nak reports that the record could not be processed. The server delivers it again after the delay, to any member.
func (r *QueueRecord) Nak(delay time.Duration) error {
	return r.send(fmt.Sprintf(`-NAK {"delay":%d}`, max(delay, 0)))
}

// Term gives the record up: it is not delivered again. If the group has a topic for dead letters, the record is stored there
// with the reason.
func (r *QueueRecord) Term(reason string) error { return r.send(strings.TrimSpace("+TERM " + reason)) }

// InProgress reports that the application still works on the record. The time for its acknowledgement starts again.
func (r *QueueRecord) InProgress() error { return r.send(inProgress) }

func (r *QueueRecord) send(payload string) error {
	if needed, err := r.check(); !needed {
		return err
	}
	r.from.acks.send(&queueAck{subject: r.reply, payload: payload})
	return nil
}

// check reports whether the record needs acknowledgements, or returns why it cannot be acknowledged.
func (r *QueueRecord) check() (needed bool, _ error) {
	switch {
	case r.from == nil:
		return false, invalid("the record does not come from a QueueConsumer")
	case r.Offset < 0: // a live message
		return false, nil
	case r.reply == "":
		return false, invalid("group %s does not have ack=explicit, so its records count as processed when they are sent", r.from.group)
	}
	select {
	case <-r.from.stop:
		return false, ErrClosed
	default:
		return true, nil
	}
}

// queueAcks sends the acknowledgements of a QueueConsumer, across connections.
type queueAcks struct {
	report func(error) // gets the server's errors
	inbox  string      // prefix of the subjects on which the server reports stored acknowledgements

	mu     sync.Mutex
	link   *link.Link            // guarded by mu; nil before the first
	unsent []*queueAck           // guarded by mu; for the next connection. At most a few for each record in flight
	syncs  map[string]chan error // guarded by mu; AckSync calls by the subjects of their answers
	count  int                   // guarded by mu; number of AckSync calls so far
}

// queueAck is an acknowledgement, or another report about a record.
type queueAck struct {
	subject string
	payload string
	reply   string // subject for the answer when it is stored; empty: none
	// answered gets the server's first answer. Nil: an error is reported.
	answered chan error
	uses     atomic.Int32 // see link.SendBody
}

// inProgress is the payload that extends the time of a record.
const inProgress = "+WPI"

// inboxSID is the id of the subscription to the answers.
const inboxSID = "2"

func (q *queueAcks) init(report func(error)) {
	q.report, q.inbox, q.syncs = report, "_INBOX."+rand.Text()+".", make(map[string]chan error)
}

// connect begins to use a new link, and sends what the last one has left.
func (q *queueAcks) connect(l *link.Link) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.link = l
	_ = l.Send("SUB "+q.inbox+"* "+inboxSID, link.Request{Done: func(link.Answer) {}}) // fails only if the link has ended
	left := q.unsent
	q.unsent = nil
	for _, a := range left {
		q.sendLocked(a)
	}
}

func (q *queueAcks) send(a *queueAck) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sendLocked(a)
}

func (q *queueAcks) sendLocked(a *queueAck) {
	text := "PUB " + a.subject + " "
	if a.reply != "" {
		text += a.reply + " "
	}
	text += strconv.Itoa(len(a.payload))
	done := func(answer link.Answer) { q.answered(a, answer.Err) }
	if q.link.SendBody([]byte(text), []byte(a.payload), &a.uses, link.Request{Done: done}) != nil { // the link has ended
		q.keepLocked(a)
	}
}

// keepLocked keeps an acknowledgement for the next connection. Time is not extended there, because the record is delivered
// again.
func (q *queueAcks) keepLocked(a *queueAck) {
	if a.payload != inProgress {
		q.unsent = append(q.unsent, a)
	}
}

// answered handles the answer to an acknowledgement.
func (q *queueAcks) answered(a *queueAck, err error) {
	switch {
	case errors.Is(err, fault.ErrLink):
		q.mu.Lock()
		defer q.mu.Unlock()
		q.keepLocked(a)
	case a.answered != nil:
		a.answered <- err
	case err != nil:
		q.report(err)
	}
}

// lost returns an error if acknowledgements were not sent, and err is the reason.
func (q *queueAcks) lost(err error) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.unsent) == 0 {
		return nil
	}
	return fmt.Errorf("the last acknowledgements did not arrive, so their records are delivered again: %w", err)
}

// storedTimeout is how long AckSync waits after the server has accepted an acknowledgement. If the server could not store it,
// no answer follows, and AckSync sends it again.
const storedTimeout = 2 * time.Second

// sync acknowledges a record and waits until that is stored.
func (q *queueAcks) sync(ctx context.Context, subject string) error {
	q.mu.Lock()
	q.count++
	reply, stored := q.inbox+strconv.Itoa(q.count)+jetstream.RefusalSuffix, make(chan error, 1)
	q.syncs[reply] = stored
	q.mu.Unlock()
	defer func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.syncs, reply)
	}()
	for {
		a := &queueAck{subject: subject, payload: "+ACK", reply: reply, answered: make(chan error, 1)}
		q.send(a)
		var retry <-chan time.Time
		for again := false; !again; {
			select {
			case err := <-stored:
				return err
			case <-ctx.Done():
				return context.Cause(ctx)
			case err := <-a.answered:
				if err != nil && !fault.IsRetriable(err) {
					return err
				}
				retry = time.After(storedTimeout)
			case <-retry:
				again = true
			}
		}
	}
}

// stored ends the AckSync call whose answer has arrived on a subject. The payload is empty, or the reason for a refusal.
func (q *queueAcks) stored(subject string, payload []byte) {
	var err error
	if len(payload) > 0 {
		err = &ServerError{Code: errcode.StaleGeneration, Text: string(payload)}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if c := q.syncs[subject]; c != nil {
		delete(q.syncs, subject)
		c <- err
	}
}
