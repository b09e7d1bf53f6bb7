package coordinator

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// seenLog is what a coordinator has seen of a log. It is safe for concurrent use.
type seenLog struct {
	refreshed atomic.Bool // its leader has answered in this term
	failed    atomic.Bool // its leader has not answered the last time

	mu   sync.Mutex
	ends []seenEnd // ascending
}

// seenEnd is a high watermark, and when it was seen. The metrics and the console's history look at it regularly.
type seenEnd struct {
	end         record.Offset
	first, last time.Time
}

// seenEndsMax limits the memory for one log. The ends become sparser with their age.
const seenEndsMax = 32

func (s *seenLog) note(end record.Offset, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ends = slices.DeleteFunc(s.ends, func(e seenEnd) bool { return e.end > end }) // after a truncation
	if n := len(s.ends); n > 0 && s.ends[n-1].end == end {
		s.ends[n-1].last = now
		return
	}
	s.ends = append(s.ends, seenEnd{end, now, now})
	if len(s.ends) <= seenEndsMax {
		return
	}
	gap := func(i int) float64 {
		return float64(s.ends[i+1].first.Sub(s.ends[i-1].last)) / float64(now.Sub(s.ends[i-1].last)+1)
	}
	densest := 1
	for i := 2; i < seenEndsMax; i++ {
		if gap(i) < gap(densest) {
			densest = i
		}
	}
	s.ends = slices.Delete(s.ends, densest, densest+1)
}

// bound corrects the age of a record by the times between which it was written. It reports whether the earlier one is
// known.
func (s *seenLog) bound(off record.Offset, age time.Duration, now time.Time) (_ time.Duration, isBounded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.ends {
		if e.end > off {
			return max(age, now.Sub(e.first)), isBounded
		}
		age = min(age, now.Sub(e.last))
		isBounded = true
	}
	return age, isBounded
}

// secondsWaited returns how long the record at an offset has been in the log, or answer.Unknown. Its timestamp may be
// the time of an event, so it counts only as far as it can be the time of the write.
func (lt *logTracker) secondsWaited(ctx context.Context, p *commitlog.Partition, at record.Offset, now time.Time) float64 {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	if at < p.Tiering().EvictedBelow() { // metrics must not download records
		reply, _ := p.Ask(ctx, commitlog.Question{Action: commitlog.AskAge, Offsets: []record.Offset{at}})
		if reply.Age == nil || p.Tiering().CheckStart() != nil {
			return answer.Unknown
		}
		age, _ := lt.seenOf(p).bound(at, *reply.Age, now)
		return age.Seconds()
	}
	oldest, ok := lt.timestamps.From(ctx, new(cursor.Peeker), p, at)
	if !ok {
		return answer.Unknown
	}
	off := oldest.Offset
	seen := lt.seenOf(p)
	age, isBounded := seen.bound(off, max(now.Sub(time.UnixMilli(oldest.MS)), 0), now)
	if isBounded {
		return age.Seconds()
	}
	reply, _ := p.Ask(ctx, commitlog.Question{Action: commitlog.AskAge, Offsets: []record.Offset{off}}) // after an error, the reply is empty
	if reply.Age != nil {
		age, _ = seen.bound(off, min(age, *reply.Age), now)
	}
	return age.Seconds()
}
