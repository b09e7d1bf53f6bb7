package coordinator

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// patterns returns the group's filter, or nil if it selects all subjects.
func (g *Group) patterns() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.set.Records.Patterns()
}

// prepareFilter makes the jobs of work queues available that the group has passed over and that new patterns select.
// Otherwise they would count as acknowledged. They are stored first, and the group reads nothing until resume is
// called.
func (rp recordProgress) prepareFilter(ctx context.Context, patterns []string) (resume func(), _ *errcode.Error) {
	s := rp.sender
	g := s.group
	g.mu.Lock()
	before := g.set.Records.Patterns()
	if slices.Equal(before, patterns) {
		g.mu.Unlock()
		return func() {}, nil
	}
	for _, p := range s.parts.list { // the new filter does not apply to the records that a waiting client has not got
		s.passUnselectedLocked(p)
	}
	s.positions.storing++
	parts := slices.Clone(s.parts.list)
	g.mu.Unlock()
	resume = func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		s.positions.storing--
		s.signal()
		g.scheduleLocked(0)
	}
	var either []string // nil: all subjects
	if before != nil && patterns != nil {
		either = slices.Concat(before, patterns)
	}
	if err := g.env.readersChange(ctx, either, g.topicsRead()...); err != nil || before == nil {
		return resume, err
	}
	if patterns == nil {
		patterns = []string{">"}
	}
	passed := make([][]record.Offset, len(parts))
	for i, p := range parts {
		var err *errcode.Error
		passed[i], err = s.findPassed(ctx, p, before, patterns)
		if err != nil {
			return resume, err
		}
	}
	stored := make(chan *errcode.Error, 1)
	g.mu.Lock()
	for i, p := range parts {
		for _, off := range passed[i] {
			if !p.removed && p.records.Reopen(off, 0) {
				p.changed = true
				p.incomplete = true
			}
		}
	}
	s.saveLocked(func(err *errcode.Error) { stored <- err })
	g.mu.Unlock()
	return resume, <-stored
}

// passedMax limits the jobs of a partition that a new filter makes available, because each has a state in memory.
const passedMax = 100_000

// findPassed returns the jobs that are done and that only the patterns after a change select.
func (s *sender) findPassed(ctx context.Context, p *sharedPartition, before, after []string) (passed []record.Offset, _ *errcode.Error) {
	env := s.group.env
	t := env.topics.lookup(p.name.Topic)
	if t == nil || t.Meta.ID != p.topicID || t.Meta.Retention() != catalog.RetentionWork {
		return nil, nil
	}
	log, fault := env.logs.open(t, p.name.ID)
	if fault == nil {
		fault = log.Refresh(ctx)
	}
	if fault != nil {
		return nil, fault
	}
	s.group.mu.Lock()
	done := slices.Clone(p.records.DoneAbove()).Add(group.Range{To: p.records.Position()})
	s.group.mu.Unlock()
	was := env.subjects.Of(log).NewReader(before)
	is := env.subjects.Of(log).NewReader(after)
	for from := record.Offset(0); len(done) > 0 && len(passed) <= passedMax; {
		off, ok, err := is.Next(ctx, from)
		if err == nil && (!ok || off >= done[len(done)-1].To) {
			break
		}
		var old record.Offset
		if err == nil {
			old, ok, err = was.Next(ctx, off)
		}
		if err != nil {
			return nil, errcode.From(err, errcode.StorageUnavailable)
		}
		from = off + 1
		if (!ok || old != off) && done.Contains(off) {
			passed = append(passed, off)
		}
	}
	if len(passed) > passedMax {
		return nil, errcode.New(errcode.LimitExceeded,
			fmt.Sprintf("the new filter adds more than %d waiting jobs of %s", passedMax, t.Meta.Name), "create another consumer for them")
	}
	return passed, nil
}
