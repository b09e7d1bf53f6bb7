// Package entry is the format in which the state of consumer groups is stored. It has no I/O.
package entry

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

// Version is the version of the entries that are written. FORMAT.md of package coordinator describes them.
const Version = 1

// Entry is the value of a record in __groups. Its key is the group's id. Entries of one group apply in their order.
type Entry struct {
	Version    int             `json:"v"`
	Snapshot   bool            `json:"snapshot,omitempty"` // earlier entries of the group do not count
	Part       int             `json:"part,omitempty"`     // of a snapshot with several entries: 1 to Parts. It counts when it is complete
	Parts      int             `json:"parts,omitempty"`
	Topics     []string        `json:"topics,omitempty"` // topics and patterns that the members read; set with Members
	Generation int64           `json:"generation,omitempty"`
	Members    *[]Member       `json:"members,omitempty"` // nil: as before
	Positions  []Position      `json:"positions,omitempty"`
	Lost       int64           `json:"lost,omitempty"`        // 0: as before
	GivenUp    int64           `json:"given_up,omitempty"`    // 0: as before
	GivenUpAt  int64           `json:"given_up_at,omitempty"` // milliseconds since the epoch; 0: as before
	Redriven   deadletter.Ends `json:"redriven,omitempty"`    // empty: as before
	Delivered  *uint64         `json:"delivered,omitempty"`   // the consumer sequence of a JetStream consumer; nil: as before
	// Undecided has partitions that were offline when the group began to read them. Empty: as before. Those with a
	// position do not count.
	Undecided []Place              `json:"undecided,omitempty"`
	Classic   *classicgroup.Record `json:"classic,omitempty"` // the members with Kafka's protocol; nil: as before
	// IsConsumerType is set with Members if the last of Kafka's clients to join has used the consumer protocol.
	IsConsumerType bool `json:"consumer_type,omitempty"`

	Pending []Pending      `json:"pending,omitempty"` // each replaces what its transaction has staged before
	Ended   TransactionKey `json:"ended,omitzero"`    // its changes are not pending any more
}

// Member is a member that has chosen its id, or that uses Kafka's consumer protocol.
type Member struct {
	ID         string   `json:"id"`
	User       string   `json:"user,omitempty"`
	Topics     []string `json:"topics"`
	SessionMS  int64    `json:"session_ms"`
	Partitions []Place  `json:"partitions"`

	Kafka *group.StoredKafka `json:"kafka,omitempty"`
}

// Place is a partition.
type Place struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition"`
}

// Position is the progress in a partition.
type Position struct {
	Place
	TopicID string        `json:"id"`
	Epoch   record.Epoch  `json:"epoch"` // leader epoch of the partition
	Next    record.Offset `json:"next"`
	Skipped int64         `json:"skipped,omitempty"`
	End     record.Offset `json:"end,omitempty"`           // of a log in memory
	Delay   int64         `json:"delayed_until,omitempty"` // with share=partitions; milliseconds since the epoch
	Order   group.Order   `json:"order,omitempty"`
	Hidden  record.Offset `json:"hidden,omitempty"` // end of the markers and aborted records that begin at Next
	group.Note

	// With share=records.
	Done     [][2]record.Offset `json:"done,omitempty"`  // more records from Next on that are done, as [from, to)
	Reset    bool               `json:"reset,omitempty"` // earlier entries about finished records do not count
	Moves    int64              `json:"moves,omitempty"` // how often the position was moved
	Tried    []Retry            `json:"tried,omitempty"`
	Runs     []Run              `json:"runs,omitzero"`      // nil: as before
	Copies   []Copies           `json:"copies,omitempty"`   // only with Reset
	Uncopied []record.Offset    `json:"uncopied,omitempty"` // records with copies that are done
}

// Copies has the records that GROUP REDRIVE has made available from one partition with dead letters.
type Copies struct {
	Place
	TopicID string             `json:"id"`
	Offsets [][2]record.Offset `json:"offsets"`         // of a record and of its dead letter
	Floor   record.Offset      `json:"floor,omitempty"` // see group.Copy
}

// Run is the number in the reply subjects of some deliveries, and an offset. Below that offset, the log still has the records
// that these deliveries had.
type Run [2]int64

// triedMax limits the retries in a part of Split.
const triedMax = 100_000

// Split returns positions that have the effect of p if they are applied in their order, and of which each fits into an entry.
func (p Position) Split() []Position {
	all := []Position{p}
	if len(p.Tried) <= triedMax {
		return all
	}
	all[0].Tried = p.Tried[:triedMax]
	for tried := range slices.Chunk(p.Tried[triedMax:], triedMax) {
		part := p
		part.Reset = false
		part.Done = nil
		part.Copies = nil
		part.Uncopied = nil
		part.Tried = tried
		all = append(all, part)
	}
	return all
}

// PositionBytes is how much metadata counts as one more position.
const PositionBytes = 100

// Weight returns the approximate size of p, as a multiple of that of a plain position.
func (p *Position) Weight() int { return 1 + len(p.Metadata)/PositionBytes + len(p.Tried)/100 }

// Retry is a record that was delivered and is not done: its offset, its deliveries, the end of its delay or its deadline in
// milliseconds since the epoch or 0, its suspicion and its phase. Missing numbers are 0, and further ones are ignored.
type Retry [5]int64

func (e Retry) retry() group.Retry {
	r := group.Retry{Attempts: int(e[1]), Suspicion: group.Suspicion(e[3]), Phase: group.Phase(e[4])}
	if e[2] != 0 {
		r.Until = delayEnd(e[2])
	}
	return r
}

// Released returns the state for another cluster, to which the worker may not follow. A record in flight is due there, unless
// deliverMax permits no further delivery.
func (e Retry) Released(deliverMax int) Retry {
	isLast := deliverMax > 0 && int(e[1]) >= deliverMax
	if group.Phase(e[4]) == group.PhaseWorking && !isLast {
		e[2] = 0
		e[4] = int64(group.PhaseWaiting)
	}
	return e
}

// AppendRanges appends the parts of ranges that are above a position.
func AppendRanges(dst [][2]record.Offset, ranges group.Ranges, position record.Offset) [][2]record.Offset {
	for _, r := range ranges {
		if r.To > position {
			dst = append(dst, [2]record.Offset{max(r.From, position), r.To})
		}
	}
	return dst
}

// RetriesOf encodes the result of Records.Retried.
func RetriesOf(retries map[record.Offset]group.Retry) []Retry {
	var all []Retry
	for _, off := range slices.Sorted(maps.Keys(retries)) {
		r := retries[off]
		one := Retry{int64(off), int64(r.Attempts), 0, int64(r.Suspicion), int64(r.Phase)}
		if !r.Until.IsZero() {
			one[2] = DelayMilli(r.Until)
		}
		all = append(all, one)
	}
	return all
}

// CopiesOf encodes the result of Records.Copies.
func CopiesOf(copies map[record.Offset]group.Copy) (all []Copies) {
	for off, c := range copies {
		i := slices.IndexFunc(all, func(e Copies) bool { return e.TopicID == c.TopicID && e.Partition == c.ID && e.Floor == c.Floor })
		if i < 0 {
			i = len(all)
			all = append(all, Copies{Place: Place{c.Topic, c.ID}, TopicID: c.TopicID, Floor: c.Floor})
		}
		all[i].Offsets = append(all[i].Offsets, [2]record.Offset{off, c.Offset})
	}
	return all
}

// CopiesIn is the inverse of CopiesOf.
func CopiesIn(all []Copies) map[record.Offset]group.Copy {
	copies := make(map[record.Offset]group.Copy)
	for _, e := range all {
		for _, pair := range e.Offsets {
			copies[pair[0]] = group.Copy{Partition: group.Partition{Topic: e.Topic, ID: e.Partition}, TopicID: e.TopicID, Offset: pair[1], Floor: e.Floor}
		}
	}
	return copies
}
