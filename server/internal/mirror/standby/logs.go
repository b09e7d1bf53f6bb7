package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// logProgress is what the standby remembers about a copied log.
type logProgress struct {
	read    *pendingRead       // may be nil
	isSlow  bool               // the last read has failed
	noted   *backup.ChangedLog // the last state whose arrivals and schedules were copied
	goal    *backup.ChangedLog // its removals are due when the copy reaches its end
	applied *backup.ChangedLog // the last state whose removals were copied
}

// progressTable has the progress of each copied log. It is safe for concurrent use, but an entry belongs to the user of its log.
type progressTable struct {
	mu    sync.Mutex
	byLog map[*mirror.CopiedLog]*logProgress
}

// of returns the progress of a log, which is zero at the first call.
func (t *progressTable) of(l *mirror.CopiedLog) *logProgress {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byLog == nil {
		t.byLog = make(map[*mirror.CopiedLog]*logProgress)
	}
	if t.byLog[l] == nil {
		t.byLog[l] = new(logProgress)
	}
	return t.byLog[l]
}

// keepOnly forgets the progress of all other logs.
func (t *progressTable) keepOnly(logs []*mirror.CopiedLog) {
	t.mu.Lock()
	defer t.mu.Unlock()
	kept := make(map[*mirror.CopiedLog]*logProgress, len(t.byLog))
	for _, l := range logs {
		if p := t.byLog[l]; p != nil {
			kept[l] = p
		}
	}
	t.byLog = kept
}

// Verify compares the recorded truncations, and also the last record, because a source that returns from a snapshot has
// recorded none.
func (s *standby) Verify(ctx context.Context, l *mirror.CopiedLog, tail mirroring.Tail) error {
	from := s.sourceState(l.Topic)
	found := from.log(l.ID)
	progress := s.progress.of(l)
	*progress = logProgress{isSlow: progress.isSlow}
	if from.isInMemory() && tail.Live == 0 && (found.Start < l.End || found.End < l.End) {
		return s.dropEmptied(ctx, l.Topic)
	}
	loss, err := s.findLoss(ctx, l, tail)
	if err != nil || loss == "" {
		return err
	}
	isLone := len(s.source.Cluster.Brokers) == 0
	_, isRecorded := s.truncatedBelow(l)
	isExpected := from.isInMemory() || isRecorded && !isLone || from.Settings["sync"] != string(setting.SyncBatch)
	if !isExpected { // first, because a stopped topic is not verified again
		if err := s.stop(ctx, fmt.Sprintf("%s/%d has lost committed records in the source", from.Name, l.ID)); err != nil {
			return err
		}
	}
	return l.ErrDiverged("%s", loss)
}

// truncatedBelow returns the offset to which the source was truncated since the last check, if the copy ends after it.
func (s *standby) truncatedBelow(l *mirror.CopiedLog) (record.Offset, bool) {
	epochs := l.Topic.Local.State.Epochs
	if int(l.ID) >= len(epochs) || epochs[l.ID] < 0 {
		return 0, false
	}
	end, isCut := s.sourceState(l.Topic).log(l.ID).Truncations.EndAfter(record.Epoch(epochs[l.ID]))
	return end, isCut && end < l.End
}

// findLoss describes how the source differs from the copy, or returns "".
func (s *standby) findLoss(ctx context.Context, l *mirror.CopiedLog, tail mirroring.Tail) (string, error) {
	from := s.sourceState(l.Topic)
	if end, isCut := s.truncatedBelow(l); isCut {
		return fmt.Sprintf("the source was truncated to offset %d, and the copy ends at %d", end, l.End), nil
	}
	send := command(s.conns.command)
	if from.log(l.ID).End < l.End { // the broker may not know the leader's end yet
		var now backup.CleanedLog
		if err := send.ask(ctx, s.logRequest(l), &now); err != nil {
			return "", err
		}
		if now.End < l.End {
			return fmt.Sprintf("the source ends at offset %d, and the copy at %d", now.End, l.End), nil
		}
	}
	if tail.Last < l.Source().Start {
		return "", nil
	}
	sum, hasRecord, err := send.recordSum(ctx, from.ID, l.ID, tail.Last)
	if hasRecord && sum != tail.Sum {
		return fmt.Sprintf("the source has another record at offset %d", tail.Last), nil
	}
	return "", err
}

func (s *standby) logRequest(l *mirror.CopiedLog) string {
	return fmt.Sprintf("BACKUP LOG %s %d", s.sourceState(l.Topic).ID, l.ID)
}

// dropEmptied deletes a copy in memory that a restart has emptied, so that the next check copies the topic again.
func (s *standby) dropEmptied(ctx context.Context, t *mirror.Topic) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return cmp.Or(s.ownClient.DeleteTopic(ctx, t.Local.Name), errors.New("a restart has emptied its copy in memory, so it is copied anew"))
}

// Follow gives the exact streams the state that their records do not show. followState copies the groups.
func (s *standby) Follow(ctx context.Context, topics []*mirror.Topic) {
	if !s.isFollowing() {
		return
	}
	var streams []*mirror.Topic
	for _, t := range topics {
		isStarting := t.Source.HoldsStart && t.Local.Exact != setting.Exact
		t.LacksDeletions = isStarting
		s.isBusy = s.isBusy || isStarting || len(t.Logs) < len(t.Source.Logs)
		if t.Source.HoldsStart && !isStarting {
			streams = append(streams, t)
		}
	}
	mirror.Each(mirror.LogsOf(streams), func(l *mirror.CopiedLog) {
		if l.IsVerified {
			l.Fail(s.followNote(ctx, l))
		}
		if l.IsVerified {
			l.Fail(s.followRemovals(ctx, l))
		}
	})
}

// followNote sends the arrivals and the schedules, which must precede the records that they describe.
func (s *standby) followNote(ctx context.Context, l *mirror.CopiedLog) error {
	found, last := s.sourceState(l.Topic).log(l.ID), s.progress.of(l).noted
	if last != nil && slices.Equal(last.Arrivals, found.Arrivals) && reflect.DeepEqual(last.Schedules, found.Schedules) {
		return nil
	}
	schedules := found.Schedules
	schedules.Authors = slices.Clone(schedules.Authors)
	for i, a := range schedules.Authors {
		schedules.Authors[i].Acting = s.translate(a.Acting)
	}
	err := l.Topic.Target.Step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.Place(), Schedules: &schedules, Arrivals: found.Arrivals}, nil)
	if err == nil {
		s.progress.of(l).noted = found
	}
	return err
}

// followRemovals removes messages once the copy has the records that have replaced them. Otherwise a key would be missing
// after a forced promotion.
func (s *standby) followRemovals(ctx context.Context, l *mirror.CopiedLog) error {
	p := s.progress.of(l)
	found := s.sourceState(l.Topic).log(l.ID)
	if p.goal == nil || l.End >= found.Stable {
		p.goal = found
	}
	if l.End < p.goal.Stable || p.goal == p.applied {
		return nil
	}
	removed := offsetrange.List(p.goal.Removed)
	var erasures *backup.Erasures
	if p.goal.Erasures.Count > 0 && (p.applied == nil || !reflect.DeepEqual(p.applied.Erasures, p.goal.Erasures)) {
		erasures = &p.goal.Erasures
	}
	if p.applied != nil {
		removed = removed.Without(offsetrange.List(p.applied.Removed))
	}
	start := min(p.goal.Start, l.End)
	if p.goal.HasLostStart {
		start = l.Trimmed
	}
	if len(removed) > 0 || start > l.Trimmed || erasures != nil {
		removal := mirroring.Removal{Place: l.Place(), Start: start, Removed: backup.Ranges(removed), Erasures: erasures}
		if err := l.Topic.Target.Step(ctx, mirroring.StepRemove, removal, nil); err != nil {
			return err
		}
	}
	l.Trimmed = max(l.Trimmed, start)
	l.Released = l.Trimmed
	p.applied = p.goal
	p.goal = found
	return nil
}
