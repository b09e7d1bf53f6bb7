package streams

import (
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// advisoriesMax limits the advisories that wait to be sent. One consumer can give up so many records at once. Further
// advisories are dropped with a warning.
const advisoriesMax = maxAckLimit

// advisories is the queue of sendAdvisories.
type advisories struct {
	mu      sync.Mutex
	waiting []coordinator.GivenUp
	dropped int
	wake    chan struct{} // one element: waiting is not empty
}

// advisory is the JSON of an advisory about one message.
type advisory struct {
	Type        string    `json:"type"`
	ID          string    `json:"id"`
	Time        time.Time `json:"timestamp"`
	Stream      string    `json:"stream"`
	Consumer    string    `json:"consumer"`
	ConsumerSeq uint64    `json:"consumer_seq,omitempty"`
	StreamSeq   uint64    `json:"stream_seq"`
	Deliveries  int       `json:"deliveries"`
	Reason      string    `json:"reason,omitempty"`
}

// GaveUp implements coordinator.Streams.
func (s *Service) GaveUp(g coordinator.GivenUp) {
	q := &s.advisories
	q.mu.Lock()
	if len(q.waiting) < advisoriesMax {
		q.waiting = append(q.waiting, g)
	} else {
		q.dropped++
	}
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// sendAdvisories publishes the advisories until the term ends.
func (s *Service) sendAdvisories() {
	q := &s.advisories
	for s.ctx.Err() == nil {
		select {
		case <-q.wake:
		case <-s.ctx.Done():
		}
		q.mu.Lock()
		all, dropped := q.waiting, q.dropped
		q.waiting, q.dropped = nil, 0
		q.mu.Unlock()
		if dropped > 0 {
			s.log.Warn("advisories were dropped, because too many were waiting", "advisories", dropped)
		}
		for _, g := range all {
			s.advise(g)
		}
	}
}

// advise sends one advisory to the subscribers, and to the topic that records its subject.
func (s *Service) advise(g coordinator.GivenUp) {
	event, kind := "MAX_DELIVERIES", "max_deliver"
	if g.Terminated {
		event, kind = "MSG_TERMINATED", "terminated"
	}
	a := advisory{
		Type: "io.nats.jetstream.advisory.v1." + kind, ID: datadir.RandomID()[:22], Time: time.Now().UTC(), Stream: address.Fold(g.Topic), Consumer: g.Consumer,
		ConsumerSeq: g.Last.Consumer, StreamSeq: g.Last.Stream, Deliveries: g.Deliveries, Reason: g.Reason,
	}
	subject := "$JS.EVENT.ADVISORY.CONSUMER." + event + "." + a.Stream + "." + a.Consumer
	text, _ := json.Marshal(a) // cannot fail for fields of these types
	s.reply(subject, nil, text)
	t, _ := s.broker.Topics().Recorder([]byte(subject))
	if t == nil {
		return
	}
	r := record.Record{Timestamp: a.Time.UnixMilli(), Value: text}
	jetstream.SetSubject(&r, []byte(subject))
	done := recording{s.log, subject}
	id, err := t.Choose(s.ctx, r.Key)
	var to *commitlog.Partition
	if err == nil {
		to, err = t.Partition(id)
	}
	if err == nil {
		err = to.Publish(s.ctx.Done(), &r, done)
	}
	done.Resolved(commitlog.Outcome{Err: err})
}

// recording gets the outcome of storing an advisory.
type recording struct {
	log     *slog.Logger
	subject string
}

// Resolved logs a failure.
func (r recording) Resolved(o commitlog.Outcome) {
	if o.Err != nil {
		r.log.Warn("an advisory was not recorded", "subject", r.subject, "err", o.Err)
	}
}
