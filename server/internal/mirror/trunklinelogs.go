package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// logProgress is what a Trunkline source remembers about a copied log.
type logProgress struct {
	read    *pendingRead       // may be nil
	isSlow  bool               // the last read has failed
	noted   *backup.ChangedLog // whose arrivals and schedules the copy has
	goal    *backup.ChangedLog // whose removals are due when the copy reaches its end
	applied *backup.ChangedLog // whose removals the copy has
}

// verify compares the recorded truncations, and also the last record, because a source that returns from a snapshot has
// recorded none.
func (s *trunklineSource) verify(ctx context.Context, l *copiedLog, tail mirroring.Tail) error {
	from := rulesOf(l.topic)
	found := from.log(l.id)
	l.progress = logProgress{isSlow: l.progress.isSlow}
	if from.isInMemory() && tail.Live == 0 && (found.Start < l.end || found.End < l.end) {
		return s.dropEmptied(ctx, l.topic)
	}
	loss, err := s.findLoss(ctx, l, tail)
	if err != nil || loss == "" {
		return err
	}
	isLone := len(s.source.Cluster.Brokers) == 0
	_, isRecorded := truncatedBelow(l)
	isExpected := from.isInMemory() || isRecorded && !isLone || from.Settings["sync"] != string(setting.SyncBatch)
	if !isExpected { // first, because a stopped topic is not verified again
		if err := s.stop(ctx, fmt.Sprintf("%s/%d has lost committed records in the source", from.Name, l.id)); err != nil {
			return err
		}
	}
	return l.errDiverged("%s", loss)
}

// truncatedBelow returns the offset to which the source was truncated since the last check, if the copy ends after it.
func truncatedBelow(l *copiedLog) (record.Offset, bool) {
	epochs := l.topic.local.State.Epochs
	if int(l.id) >= len(epochs) || epochs[l.id] < 0 {
		return 0, false
	}
	end, isCut := rulesOf(l.topic).log(l.id).Truncations.EndAfter(record.Epoch(epochs[l.id]))
	return end, isCut && end < l.end
}

// findLoss describes how the source differs from the copy, or returns "".
func (s *trunklineSource) findLoss(ctx context.Context, l *copiedLog, tail mirroring.Tail) (string, error) {
	from := rulesOf(l.topic)
	if end, isCut := truncatedBelow(l); isCut {
		return fmt.Sprintf("the source was truncated to offset %d, and the copy ends at %d", end, l.end), nil
	}
	send := command(s.conns.command)
	if from.log(l.id).End < l.end { // the broker may not know the leader's end yet
		var now backup.CleanedLog
		if err := send.ask(ctx, logRequest(l), &now); err != nil {
			return "", err
		}
		if now.End < l.end {
			return fmt.Sprintf("the source ends at offset %d, and the copy at %d", now.End, l.end), nil
		}
	}
	if tail.Last < l.source().start {
		return "", nil
	}
	sum, hasRecord, err := send.recordSum(ctx, from.ID, l.id, tail.Last)
	if hasRecord && sum != tail.Sum {
		return fmt.Sprintf("the source has another record at offset %d", tail.Last), nil
	}
	return "", err
}

func logRequest(l *copiedLog) string {
	return fmt.Sprintf("BACKUP LOG %s %d", rulesOf(l.topic).ID, l.id)
}

// dropEmptied deletes a copy in memory that a restart has emptied, so that the next check copies the topic again.
func (s *trunklineSource) dropEmptied(ctx context.Context, t *topic) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return cmp.Or(s.ownClient.DeleteTopic(ctx, t.local.Name), errors.New("a restart has emptied its copy in memory, so it is copied anew"))
}

// follow gives the exact streams the state that their records do not show. followState copies the groups.
func (s *trunklineSource) follow(ctx context.Context, topics []*topic) {
	if !s.isFollowing() {
		return
	}
	var streams []*topic
	for _, t := range topics {
		isStarting := t.source.holdsStart && t.local.Exact != setting.Exact
		t.lacksDeletions = isStarting
		s.isBusy = s.isBusy || isStarting || len(t.logs) < len(t.source.logs)
		if t.source.holdsStart && !isStarting {
			streams = append(streams, t)
		}
	}
	each(logsOf(streams), func(l *copiedLog) {
		if l.isVerified {
			l.fail(s.followNote(ctx, l))
		}
		if l.isVerified {
			l.fail(followRemovals(ctx, l))
		}
	})
}

// followNote sends the arrivals and the schedules, which must precede the records that they describe.
func (s *trunklineSource) followNote(ctx context.Context, l *copiedLog) error {
	found, last := rulesOf(l.topic).log(l.id), l.progress.noted
	if last != nil && slices.Equal(last.Arrivals, found.Arrivals) && reflect.DeepEqual(last.Schedules, found.Schedules) {
		return nil
	}
	schedules := found.Schedules
	schedules.Authors = slices.Clone(schedules.Authors)
	for i, a := range schedules.Authors {
		schedules.Authors[i].Acting = s.translate(a.Acting)
	}
	err := l.topic.target.step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.place(), Schedules: &schedules, Arrivals: found.Arrivals}, nil)
	if err == nil {
		l.progress.noted = found
	}
	return err
}

// followRemovals removes messages once the copy has the records that have replaced them. Otherwise a key would be missing
// after a forced promotion.
func followRemovals(ctx context.Context, l *copiedLog) error {
	p := &l.progress
	found := rulesOf(l.topic).log(l.id)
	if p.goal == nil || l.end >= found.Stable {
		p.goal = found
	}
	if l.end < p.goal.Stable || p.goal == p.applied {
		return nil
	}
	removed := offsetrange.List(p.goal.Removed)
	if p.applied != nil {
		removed = removed.Without(offsetrange.List(p.applied.Removed))
	}
	start := min(p.goal.Start, l.end)
	if p.goal.HasLostStart {
		start = l.trimmed
	}
	if len(removed) > 0 || start > l.trimmed {
		removal := mirroring.Removal{Place: l.place(), Start: start, Removed: backup.Ranges(removed)}
		if err := l.topic.target.step(ctx, mirroring.StepRemove, removal, nil); err != nil {
			return err
		}
	}
	l.trimmed = max(l.trimmed, start)
	l.released = l.trimmed
	p.applied = p.goal
	p.goal = found
	return nil
}
