package coordinator

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// GivenUp returns how many records each group has given up, if any. It reads no log.
// It leaves out a group whose dead letters were all redriven in this term.
func (c *Coordinator) GivenUp() map[string]int64 {
	counts := make(map[string]int64)
	for _, g := range c.groups.all() {
		g.mu.Lock()
		if n := g.delivered.statusLocked().givenUp; n > 0 && n > g.sender.letters.handled {
			counts[g.meta.Name] = n
		}
		g.mu.Unlock()
	}
	return counts
}

// List returns the groups by name.
func (c *Coordinator) List(ctx context.Context) (list []answer.Group, _ *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	all := c.groups.listed()
	c.env.logs.refreshGroups(ctx, all...)
	for _, g := range all {
		list = append(list, g.summary(ctx))
	}
	return list, nil
}

func (g *Group) summary(ctx context.Context) answer.Group {
	g.mu.Lock()
	s := g.summaryLocked()
	g.mu.Unlock()
	g.filterLag(ctx, &s)
	return s
}

// filterLag corrects the lag in the summary of a group that gets only some subjects.
func (g *Group) filterLag(ctx context.Context, s *answer.Group) {
	g.mu.Lock()
	filtered := g.delivered.statusLocked().isFiltered
	g.mu.Unlock()
	if filtered && s.Lag > 0 {
		if lag, err := g.lag(ctx); err == nil {
			s.Lag = lag.Lag
		}
	}
}

func (g *Group) summaryLocked() answer.Group {
	status := g.kinds.statusLocked()
	s := answer.Group{Name: g.meta.Name, ID: g.meta.ID, Generation: status.generation, Members: status.active, Damage: g.damage}
	if b := g.env.broker; b.InCluster() {
		id := b.ID()
		s.Broker = new(int(id))
		s.Home = g.env.address()
	}
	for _, p := range g.reportedLocked() {
		lag, _ := g.partitionLag(p)
		if p.Next != answer.Unknown {
			s.Partitions++
		}
		if lag.Lag == answer.Unknown {
			s.UnknownPartitions++
		}
		s.Lag += max(lag.Lag, 0)
		s.IsEstimate = s.IsEstimate || lag.IsEstimate
		s.Skipped += lag.Skipped
	}
	s.GivenUp = g.delivered.statusLocked().givenUp
	if g.set.Records.DeadLetter != "" {
		box := g.sender.letters.boxLocked()
		s.LettersExpireEarly = box.ExpiresEarly() && box.Check(true) != nil
	}
	return s
}

// Info returns one group with its members.
func (c *Coordinator) Info(ctx context.Context, name string) (answer.GroupInfo, *errcode.Error) {
	g, err := c.groups.find(ctx, name)
	if err != nil {
		return answer.GroupInfo{}, err
	}
	c.env.logs.refreshGroups(ctx, g)
	g.mu.Lock()
	info := answer.GroupInfo{Group: g.summaryLocked(), Settings: g.set.Text()}
	if g.damage != "" {
		info.Settings = g.meta.Settings
	}
	g.kinds.currentLocked().describeLocked(&info)
	info.Records = g.delivered.infoLocked()
	g.mu.Unlock()
	g.filterLag(ctx, &info.Group)
	info.Held = g.countHeld(ctx, anyTopic)
	return info, nil
}

func (s *sender) infoLocked() *answer.RecordsInfo {
	info := &answer.RecordsInfo{Lost: s.counts.lost, GivenUp: s.counts.givenUp, StaleAcks: s.counts.staleAcks}
	if time.Now().Before(s.api.pauseEnd) {
		info.PausedUntil = s.api.pauseEnd.UTC()
	}
	if s.counts.givenUpAt != 0 {
		info.LastGivenUp = time.UnixMilli(s.counts.givenUpAt).UTC()
	}
	if s.letters.failure != nil {
		info.DeadLetterError = s.letters.failure.Error()
	}
	for _, p := range s.parts.list {
		inFlight, delayed := p.records.Count()
		info.InFlight += inFlight
		info.Delayed += delayed
	}
	return info
}
