package nats

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
)

// refill copies the messages that the consumer has acknowledged, and that topics lack because they have gone back. The
// consumer needs no acknowledgement up to floor.
func (s *streamSession) refill(ctx context.Context, topics []string, floor uint64) error {
	from := floor
	var restored []*destination
	for _, topic := range topics {
		to, err := openTopic(ctx, s.client, topic, trunkline.TopicConfig{})
		if err != nil {
			return err
		}
		d, err := s.destination(ctx, topic, to)
		switch {
		case err != nil:
			return err
		case d.Restored:
			restored = append(restored, d)
			from = min(from, d.oldest())
		case d.newest() > d.Floor && s.in.Consumer == "": // the log may have lost its end; an operator may move a named consumer
			from = min(from, d.newest())
		}
		if from < floor { // the bridge may have run as another user meanwhile
			d.Unsure = max(d.Unsure, s.consumer.Delivered.Stream)
		}
	}
	gap, err := s.findGap(ctx, restored)
	if err == nil && from < floor {
		err = s.copyAgain(ctx, from+1, floor, &gap)
	}
	if err != nil || len(restored) == 0 {
		return err
	}
	s.reportGap(ctx, gap, floor)
	for _, d := range restored {
		_, err = s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &bridging.Import{Producer: d.Producer}})
		if err != nil {
			return err
		}
		d.Restored = false
	}
	return nil
}

// gap describes the messages after those of a backup.
type gap struct {
	after   uint64 // the newest sequence in the backup
	known   bool   // false: the import may never have written to these topics
	fetched uint64 // later messages that were read again
}

func (s *streamSession) findGap(ctx context.Context, restored []*destination) (g gap, _ error) {
	for _, d := range restored {
		newest := d.newest()
		if d.Initial == nil && newest == d.Floor { // the backup has no positions
			end, err := s.past.since(ctx, d, time.Unix(0, 0))
			if err != nil {
				return g, err
			}
			newest = end.last
		}
		g.after = max(g.after, newest)
		g.known = g.known || d.Initial != nil || newest > 0
	}
	g.known = g.known || s.consumer.Delivered.Consumer > 0 && s.consumer.Config.DeliverPolicy == jetstream.DeliverAllPolicy
	return g, nil
}

// copyAgain copies the messages [first, last] that belong to the open destinations.
func (s *streamSession) copyAgain(ctx context.Context, first, last uint64, g *gap) error {
	for m, err := range s.between(ctx, first, last) {
		if err != nil {
			return err
		}
		if m.sequence > g.after {
			g.fetched++
		}
		d := s.destinations[s.records.topicOf(m)]
		if d == nil || hasReturned(m, d.aliases...) || d.Initial == nil && s.isBeforeStart(m) {
			continue
		}
		m.again = true
		err = s.submit(ctx, m, "")
		if err == nil && s.ring.inFlight() > len(s.ring.slots)/2 {
			err = s.store(ctx)
		}
		if err != nil {
			return err
		}
	}
	return s.store(ctx)
}

// isBeforeStart reports whether a message is older than the start of the import.
func (s *streamSession) isBeforeStart(m *source) bool {
	c := &s.consumer.Config
	switch {
	case c.DeliverPolicy == jetstream.DeliverAllPolicy:
		return false
	case c.OptStartSeq > 0:
		return m.sequence < c.OptStartSeq
	case c.OptStartTime != nil:
		return m.time.Before(*c.OptStartTime)
	}
	return m.time.Before(s.consumer.Created)
}

// reportGap reports the messages that neither the backup nor the stream has. The counter ends with the process, so a
// dead letter repeats the report.
func (s *streamSession) reportGap(ctx context.Context, g gap, floor uint64) {
	info := s.stream.CachedInfo()
	last := max(info.State.FirstSeq, 1) - 1
	found := uint64(0)
	if info.Config.Retention != jetstream.LimitsPolicy && floor > last { // acknowledged messages also leave the middle
		last = floor
		found = g.fetched
	}
	if !g.known || last <= g.after+found {
		return
	}
	lost := last - g.after - found
	origin := fmt.Sprintf("messages %d to %d of stream %s", g.after+1, last, s.in.Stream)
	cause := fmt.Errorf("the restore has left a gap: up to %d of the %s are neither in the backup nor in the stream", lost, origin)
	s.flow.dropped.Add(int64(lost))
	s.flow.note(cause)
	err := s.dead.store(ctx, &trunkline.Message{Value: []byte{}}, origin, cause)
	if err != nil {
		s.flow.log.Warn("report of a gap was not stored", "topic", s.dead.topic, "err", err)
	}
}

// dropFormerConsumer deletes the consumer of a work queue that the bridge had at the cluster of a backup, unless it is in
// use. A work queue allows no second one, and keeps its open messages.
func (s *streamSession) dropFormerConsumer(ctx context.Context, topics []string) error {
	if !s.isWorkQueue() || len(topics) == 0 {
		return nil
	}
	state, err := s.states.load(ctx, topics[0])
	for _, cluster := range state.Clusters {
		name := s.bridge.config.ConsumerName(s.in, shortID(cluster))
		c, missing := s.stream.Consumer(ctx, name)
		if missing == nil && c.CachedInfo().NumWaiting == 0 {
			return s.stream.DeleteConsumer(ctx, name)
		}
	}
	return err
}
