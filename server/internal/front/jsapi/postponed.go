package jsapi

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

// Clients do not repeat a plain acknowledgement. So a broker keeps those that arrive while the coordinator of their group
// changes, and passes them on when the next coordinator runs.

const (
	// postponedBytesMax limits these acknowledgements. Further ones are dropped, so their records are delivered again.
	postponedBytesMax = 32 << 20
	// postponedTime is how long one is kept.
	postponedTime = 30 * time.Second
	// postponedPause is the time between two attempts.
	postponedPause = 20 * time.Millisecond
	// flushTime limits the last attempt of a broker that stops.
	flushTime = 2 * time.Second
	// ownClient stands for this broker as the origin of an acknowledgement.
	ownClient = -1
)

// postponedAcks is safe for concurrent use.
type postponedAcks struct {
	added chan struct{} // one slot

	mu    sync.Mutex
	queue []postponedAck
	bytes int // includes the acknowledgements of an attempt in progress
}

type postponedAck struct {
	jetstream.Message
	broker int32
	end    time.Time
}

func (a *postponedAck) size() int {
	const overhead = 200
	return overhead + len(a.Subject) + len(a.Reply) + len(a.Payload)
}

// PostponeAck keeps a copy of a client's acknowledgement that no coordinator can get now. Without a cluster it does nothing.
func (s *API) PostponeAck(m *jetstream.Message) { s.postponeAck(ownClient, m) }

func (s *API) postponeAck(broker int32, m *jetstream.Message) {
	if s.peers == nil {
		return
	}
	a := postponedAck{broker: broker, end: time.Now().Add(postponedTime)}
	a.Message = jetstream.Message{Subject: bytes.Clone(m.Subject), Reply: bytes.Clone(m.Reply), Payload: bytes.Clone(m.Payload), User: m.User}
	all := &s.postponed
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.bytes+a.size() > postponedBytesMax {
		return
	}
	all.bytes += a.size()
	all.queue = append(all.queue, a)
	select {
	case all.added <- struct{}{}:
	default:
	}
}

// RetryAcks passes the postponed acknowledgements on, until ctx ends.
func (s *API) RetryAcks(ctx context.Context) {
	for {
		select {
		case <-s.postponed.added:
		case <-ctx.Done():
			return
		}
		for backoff.Sleep(ctx, postponedPause) == nil && !s.retryAcks(ctx) {
		}
	}
}

// FlushAcks returns when the coordinators at other brokers have the acknowledgements that this broker has got, or after
// flushTime. Call it when a broker of a cluster stops.
func (s *API) FlushAcks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	for !s.retryAcks(ctx) && backoff.Sleep(ctx, postponedPause) == nil {
	}
	for _, coordPartition := range s.service.Groups().Partitions() {
		leader, _ := coordPartition.Leader()
		s.peers.FlushToGroups(ctx, leader)
	}
}

// retryAcks makes one attempt for each group, and reports whether no acknowledgement is left.
func (s *API) retryAcks(ctx context.Context) (isDone bool) {
	all := &s.postponed
	all.mu.Lock()
	queue := all.queue
	all.queue = nil
	all.mu.Unlock()
	var left []postponedAck
	freed := 0
	waits := make(map[string]bool) // the later acknowledgements of these groups must not overtake
	for _, a := range queue {
		name, _ := GroupsOf(a.Subject)
		waits[name] = waits[name] || !s.passAck(ctx, name, &a)
		if waits[name] && time.Now().Before(a.end) {
			left = append(left, a)
		} else {
			freed += a.size()
		}
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	all.queue = slices.Concat(left, all.queue)
	all.bytes -= freed
	return all.bytes == 0
}

// passAck applies an acknowledgement or sends it to its coordinator. It returns false if neither is possible now.
func (s *API) passAck(ctx context.Context, name string, a *postponedAck) bool {
	c := s.service.NewClient(a.User, nil)
	coordPartition, err := c.Locate(ctx, name, false)
	if coordPartition == nil {
		return err == nil
	}
	at, isElsewhere, err := coordPartition.Elsewhere(ctx)
	switch {
	case err != nil:
		return false
	case isElsewhere:
		return s.peers.PassToGroups(at.Broker, &a.Message)
	}
	return s.applyAck(ctx, c, a.broker, &a.Message)
}
