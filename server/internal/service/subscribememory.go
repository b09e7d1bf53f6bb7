package service

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// This file counts the memory of subscriptions against the budget. The routers count their own entries, because patterns
// share nodes, and because other brokers add theirs. Closing a connection is no remedy for this memory, so it is not among
// the budget's shares: a subscription without room is refused.

// Estimates of the memory in bytes, which include the front end's part.
const (
	subscriptionBytes = 768
	memberBytes       = 1 << 10 // in addition, for a queue subscription
	feedBytes         = 1 << 10 // for each topic
	withheldBytes     = 256     // for each topic that the client may not consume
	cursorBytes       = 512     // for each partition
	claimBytes        = 256     // for each partition of a member
	stackBytes        = 8 << 10 // for the goroutine of a feed that never joins the waitlist
)

// modestBytes is the memory up to which a client's subscriptions may use the room that is kept from larger clients.
const modestBytes = 64 << 10

// checkRoom refuses more memory for subscriptions. They may have three quarters of the budget. An eighth is kept for clients
// with few subscriptions, and another for running subscriptions that grow, so that new subscriptions cannot end those.
func (s *Subscription) checkRoom(bytes int, isRunning bool) *errcode.Error {
	svc := s.client.svc
	limit := svc.budget.Max()
	switch {
	case isRunning:
	case s.client.subscribed.Load()+int64(bytes) > modestBytes:
		limit = limit / 4 * 3
	default:
		limit = limit / 8 * 7
	}
	used := svc.subscribed.Load() + svc.opt.Router.Bytes() + svc.watchers.byName.Bytes()
	if used+int64(bytes) <= limit {
		return nil
	}
	return errcode.New(errcode.LimitExceeded, fmt.Sprintf("subscriptions have used their %s of the server's memory", address.FormatBytes(limit)),
		"end some subscriptions, or raise limits.pending_total")
}

// ownBytes estimates the memory of a subscription without its feeds and its entries in the routers.
func (s *Subscription) ownBytes() int {
	bytes := subscriptionBytes + 3*len(s.name) + len(s.ask.SID) + 2*len(s.ask.Queue)
	if s.ask.Queue != "" {
		bytes += memberBytes
	}
	return bytes
}

// checkRoomForNew refuses a subscription that might not fit, even without feeds.
func (s *Subscription) checkRoomForNew() *errcode.Error {
	bytes := s.ownBytes()
	for _, entry := range []*live.Sub{s.liveSub, s.topicSub} {
		if entry != nil {
			bytes += entry.BytesMax()
		}
	}
	return s.checkRoom(bytes, false)
}

// bytesOfFeed estimates the memory for reading a topic.
func (s *Subscription) bytesOfFeed(t *broker.Topic) int {
	if s.assigned != nil {
		return s.assigned.bytes()
	}
	if s.ask.From.Partition != partition.None {
		return feedBytes + cursorBytes + stackBytes
	}
	return feedBytes + cursorBytes*int(t.Meta.Partitions)
}

// count adds bytes, which may be negative, to the memory of the subscription, unless it is closed.
func (s *Subscription) count(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !isClosed(s.stop) {
		s.countLocked(bytes)
	}
}

func (s *Subscription) countLocked(bytes int) {
	s.bytes += bytes
	s.client.subscribed.Add(int64(bytes))
	s.client.svc.subscribed.Add(int64(bytes))
}

// grow counts more memory for a running subscription. Without room, it ends the subscription, which would otherwise miss
// records silently, and returns false.
func (s *Subscription) grow(bytes int) bool {
	if err := s.checkRoom(bytes, true); err != nil {
		s.to.Revoke(err)
		return false
	}
	s.count(bytes)
	return true
}

// fit counts the memory that a feed needs for the present partitions of its topic, as grow does.
func (f *feed) fit() bool {
	more := f.of.bytesOfFeed(f.topic.Current()) - f.bytes
	if more <= 0 {
		return true
	}
	if !f.of.grow(more) {
		return false
	}
	f.bytes += more
	return true
}
