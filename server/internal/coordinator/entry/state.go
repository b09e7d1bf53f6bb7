package entry

import (
	"cmp"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

// LogID identifies a partition, also among topics that had the same name.
type LogID struct {
	TopicID string
	ID      partition.ID
}

// Membership is what an entry with members replaces.
type Membership struct {
	Members        []group.StoredMember
	Topics         []string
	IsConsumerType bool
}

// Counts are the stored numbers about the deliveries of a group, as in Entry.
type Counts struct {
	Lost, GivenUp int64
	GivenUpAt     int64
	Delivered     uint64
}

// State is the stored state of a group.
type State struct {
	Membership
	Counts
	Generation group.Generation
	Positions  map[group.Partition]group.StoredPosition
	Done       map[group.Partition]group.Ranges // with share=records
	Moves      map[group.Partition]int64
	Retries    map[group.Partition]map[record.Offset]group.Retry // may include finished records, see Unfinished
	Runs       map[LogID][]Run                                   // nil for a log: a release before 0.8.0 has stored its position
	Copies     map[group.Partition]map[record.Offset]group.Copy
	Ends       map[group.Partition]record.Offset // end offsets of the logs in memory
	Delays     map[LogID]time.Time
	Epochs     map[LogID]record.Epoch
	Hidden     map[LogID]group.Range
	Redriven   deadletter.Ends
	Undecided  []Place
	Classic    *classicgroup.Record
	Pending    map[TransactionKey]Pending

	snapshot *partialSnapshot
}

// partialSnapshot is the state in the first parts of a snapshot.
type partialSnapshot struct {
	State
	parts int
}

// Apply applies the next entry of the group.
func (s *State) Apply(e Entry) {
	if e.Parts == 0 {
		s.change(e)
		return
	}
	if e.Part == 1 {
		s.snapshot = &partialSnapshot{}
	}
	if s.snapshot == nil || e.Part != s.snapshot.parts+1 {
		s.snapshot = nil // a part is missing, because the disk was full or the server was killed. The earlier entries still exist
		return
	}
	s.snapshot.parts++
	s.snapshot.change(e)
	if e.Part == e.Parts {
		*s = s.snapshot.State
	}
}

func (s *State) change(e Entry) {
	if e.Snapshot || s.Positions == nil {
		*s = State{
			Positions: make(map[group.Partition]group.StoredPosition),
			Done:      make(map[group.Partition]group.Ranges),
			Moves:     make(map[group.Partition]int64),
			Copies:    make(map[group.Partition]map[record.Offset]group.Copy),
			Retries:   make(map[group.Partition]map[record.Offset]group.Retry),
			Runs:      make(map[LogID][]Run),
			Ends:      make(map[group.Partition]record.Offset),
			Delays:    make(map[LogID]time.Time),
			Hidden:    make(map[LogID]group.Range),
			Epochs:    make(map[LogID]record.Epoch),
		}
	}
	s.changePending(&e)
	s.Lost = max(s.Lost, e.Lost)
	s.GivenUp = max(s.GivenUp, e.GivenUp)
	s.GivenUpAt = max(s.GivenUpAt, e.GivenUpAt)
	if e.Delivered != nil {
		s.Delivered = *e.Delivered
	}
	if len(e.Redriven) > 0 {
		s.Redriven = e.Redriven
	}
	if len(e.Undecided) > 0 {
		s.Undecided = e.Undecided
	}
	s.Classic = cmp.Or(e.Classic, s.Classic)
	s.Generation = max(s.Generation, group.Generation(e.Generation))
	if e.Members != nil {
		s.Membership = Membership{Topics: e.Topics, IsConsumerType: e.IsConsumerType}
		for _, m := range *e.Members {
			one := group.StoredMember{ID: m.ID, User: m.User, Patterns: m.Topics, Session: time.Duration(m.SessionMS) * time.Millisecond, Kafka: m.Kafka}
			for _, p := range m.Partitions {
				one.Partitions = append(one.Partitions, group.Partition{Topic: p.Topic, ID: p.Partition})
			}
			s.Members = append(s.Members, one)
		}
	}
	for _, p := range e.Positions {
		at := group.Partition{Topic: p.Topic, ID: p.Partition}
		if p.Reset || s.Positions[at].TopicID != p.TopicID {
			delete(s.Done, at)
			delete(s.Retries, at)
			s.Copies[at] = CopiesIn(p.Copies)
		}
		for _, off := range p.Uncopied {
			delete(s.Copies[at], off)
			delete(s.Retries[at], off)
		}
		s.Positions[at] = group.StoredPosition{
			Position: group.Position{Partition: at, Next: p.Next},
			TopicID:  p.TopicID, Skipped: p.Skipped, Note: p.Note, Order: p.Order,
		}
		log := LogID{p.TopicID, p.Partition}
		s.Moves[at] = p.Moves
		if p.Runs != nil {
			s.Runs[log] = p.Runs
		}
		s.Epochs[log] = p.Epoch
		delete(s.Hidden, log)
		if p.Hidden > 0 {
			s.Hidden[log] = group.Range{From: p.Next, To: p.Hidden}
		}
		s.Ends[at] = p.End
		if p.End == 0 {
			delete(s.Ends, at)
		}
		s.Delays[log] = delayEnd(p.Delay)
		if p.Delay == 0 {
			delete(s.Delays, log)
		}
		for _, tried := range p.Tried {
			if s.Retries[at] == nil {
				s.Retries[at] = make(map[record.Offset]group.Retry)
			}
			s.Retries[at][record.Offset(tried[0])] = tried.retry()
		}
		for _, r := range p.Done {
			s.Done[at] = s.Done[at].Add(group.Range{From: r[0], To: r[1]})
		}
		if len(s.Done[at]) > 0 {
			s.Done[at] = s.Done[at].From(p.Next)
		}
	}
}

// Unfinished returns the records of a partition that were delivered and are not done.
func (s *State) Unfinished(at group.Partition) map[record.Offset]group.Retry {
	all := make(map[record.Offset]group.Retry)
	for off, r := range s.Retries[at] {
		_, isCopied := s.Copies[at][off]
		isDone := off < s.Positions[at].Next || s.Done[at].Contains(off)
		if r.Attempts > 0 && (isCopied || !isDone) {
			all[off] = r
		}
	}
	return all
}
