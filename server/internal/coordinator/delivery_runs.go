package coordinator

import (
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// An offset does not identify a record, because a restore, a promotion, a truncation or a new topic of the same name uses
// offsets again. Neither does a timestamp, which clients may choose. So each reply subject has the random number of a run:
// the deliveries of one group from one log, during one term and between two truncations. A group stores a run before its
// first delivery, and cuts it like its finished records. An acknowledgement applies only below the end of a known run.

// runList has the runs of a partition.
type runList struct {
	current int64
	isUsed  bool        // known ends with current
	known   []entry.Run // oldest first
}

const (
	// openEnd is the end of a run that no loss of records has limited.
	openEnd = math.MaxInt64
	// anyRun stands for all deliveries of the releases before 0.8.0, which have not stored their runs.
	anyRun = -1
	// runsMax limits the stored runs of a partition. A record of an older run is delivered again.
	runsMax = 32
)

func newRun() int64 { return rand.Int64N(jetstream.RunMax) }

// runIn returns the first run of this term in the logs of a topic.
func (s *sender) runIn(topicID string) int64 {
	return (s.replies.run + int64(crc32.ChecksumIEEE([]byte(topicID)))) % jetstream.RunMax
}

// use adds the current run to those that are stored.
func (l *runList) use() {
	l.isUsed = true
	l.known = append(l.known[max(len(l.known)+1-runsMax, 0):], entry.Run{l.current, openEnd})
}

// cut limits the earlier runs to the offsets below end, and reports whether any has changed.
func (l *runList) cut(end record.Offset) (changed bool) {
	for i := range l.known {
		isCurrent := l.isUsed && i == len(l.known)-1
		if !isCurrent && l.known[i][1] > int64(end) {
			l.known[i][1] = int64(end)
			changed = true
		}
	}
	return changed
}

// renew makes the current run an earlier one.
func (l *runList) renew() {
	l.current = newRun()
	l.isUsed = false
}

// upTo returns a copy of the stored runs, none of which ends after an offset. It is not nil.
func (l *runList) upTo(end record.Offset) []entry.Run {
	all := make([]entry.Run, len(l.known))
	for i, run := range l.known {
		all[i] = entry.Run{run[0], min(run[1], int64(end))}
	}
	return all
}

// hasRecordOf reports whether an offset still has the record that a run has delivered with it.
func (p *sharedPartition) hasRecordOf(run int64, off record.Offset) bool {
	isSpare := group.IsSpare(off)
	if p.log != nil && !isSpare && p.log.Truncations() != p.truncations { // the goroutine has not followed yet
		if end, isCut := p.log.TruncatedSince(p.truncations); isCut && off >= end {
			return false
		}
	}
	if run == p.runs.current {
		return true
	}
	return p.hasRecord(off) && slices.ContainsFunc(p.runs.known, func(known entry.Run) bool {
		return (known[0] == run || known[0] == anyRun) && (isSpare || int64(off) < known[1])
	})
}

// hasRecord reports whether an offset is known to be that of a record.
func (p *sharedPartition) hasRecord(off record.Offset) bool {
	return p.records.Attempts(off) > 0 || p.log != nil && (off < p.log.HighWatermark() || group.IsSpare(off))
}

// exportedRunsLocked returns the runs for a copy of the log that has all records which the group has read.
func (p *sharedPartition) exportedRunsLocked() []entry.Run {
	all := p.runs.upTo(openEnd)
	for i := range all {
		if all[i][1] == openEnd {
			all[i][1] = int64(p.records.End())
		}
	}
	return all
}

// migrateRunsLocked completes the positions that a release before 0.8.0 has stored, so that its workers can finish their jobs.
func (s *sender) migrateRunsLocked(from *entry.State) {
	rules := s.group.set.Rules()
	for at, p := range from.Positions {
		log := entry.LogID{TopicID: p.TopicID, ID: at.ID}
		if from.Runs[log] != nil || !rules.Explicit {
			continue
		}
		from.Runs[log] = []entry.Run{{anyRun, openEnd}}
		for off, retry := range from.Retries[at] {
			if s.api.name != "" && rules.DeliverMax > 0 && retry.Attempts >= rules.DeliverMax {
				from.Retries[at][off] = group.Retry{Attempts: retry.Attempts, Until: time.Now().Add(rules.AckWait), Phase: group.PhaseWorking}
			}
		}
	}
}
