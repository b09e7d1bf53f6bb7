package table

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Groups prints a row for each group.
func (p Printer) Groups(groups []answer.Group) {
	w := New(p.Out)
	w.Row("GROUP", "MEMBERS", "PARTITIONS", "LAG")
	for _, g := range groups {
		w.Row(group.Display(g.Name), decimal(g.Members), decimal(g.Partitions), PartialLag(humanize.Comma, g.Lag, g.UnknownPartitions, g.IsEstimate))
	}
	p.flush(w)
}

// Group prints the settings, totals and members of a group. lag may be nil.
func (p Printer) Group(g *answer.GroupInfo, lag *answer.Lag) {
	at := ""
	if g.Broker != nil {
		at = fmt.Sprintf(", run by broker %d, the leader of %s", *g.Broker, g.Home)
	}
	p.Linef("group %s, id %s%s", group.Display(g.Name), g.ID, at)
	w := New(p.Out)
	settings(w, g.Settings)
	p.flush(w)
	state := ""
	if g.Members > 0 && !g.Settled {
		state = "; partitions are moving to other members"
	}
	oldest := ""
	if lag != nil {
		oldest = oldestOf(lag) + delayedOf(lag)
	}
	p.Linef("members: %d, partitions: %d, lag: %s%s%s",
		g.Members, g.Partitions, PartialLag(words.Records, g.Lag, g.UnknownPartitions, g.IsEstimate), oldest, state)
	if r := g.Records; r != nil {
		p.Linef("records: %d in flight, %d delayed, %d given up, at most %d lost", r.InFlight, r.Delayed, r.GivenUp, r.Lost)
		if r.DeadLetterError != "" {
			p.Linef("dead letters cannot be stored: %s", r.DeadLetterError)
		}
		if !r.PausedUntil.IsZero() {
			p.Linef("paused until %s", r.PausedUntil.Format(time.RFC3339))
		}
	}
	if k := g.Kafka; k != nil {
		p.Linef("Kafka protocol: %s, type %s, assignor %s", k.State, words.Name(k.ProtocolType), words.Name(k.Protocol))
	}
	p.members(g.MemberList)
}

func (p Printer) members(all []answer.MemberInfo) {
	if len(all) == 0 {
		return
	}
	w := New(p.Out)
	w.Row("  MEMBER", "STATE", "PARTITIONS", "TOPICS", "ADDRESS", "CLIENT", "LAST COMMIT")
	for _, m := range all {
		state := "connected"
		commit := "none"
		if !m.Connected {
			state = "away" // it may return within its session
		}
		if !m.LastCommit.IsZero() {
			commit = words.Age(m.IdleSeconds) + " ago"
		} else if m.IdleSeconds == 0 && m.Address != "" { // it has joined an earlier coordinator
			commit = "unknown"
		}
		w.Row("  "+m.ID, state, decimal(m.Partitions), strings.Join(m.Topics, " "), cmp.Or(m.Address, "-"), words.Name(m.ClientName), commit)
	}
	p.flush(w, "ADDRESS", "LAST COMMIT")
}

// LagSummary describes the lag of a group in one line.
func LagSummary(lag *answer.Lag) string {
	return group.Display(lag.Name) + ": lag " + PartialLag(words.Records, lag.Lag, lag.UnknownPartitions, lag.IsEstimate) + oldestOf(lag) + delayedOf(lag)
}

// delayedOf returns a clause with the records that wait for an open transaction, if there are any.
func delayedOf(lag *answer.Lag) string {
	_, offsets := words.GroupDelays(lag.Partitions)
	if offsets == 0 {
		return ""
	}
	return "; an open transaction delays up to " + words.Records(offsets)
}

// PartialLag formats a lag that may lack some partitions, or include records that compaction has removed.
func PartialLag(format func(int64) string, lag int64, unknownPartitions int, isEstimate bool) string {
	switch {
	case isEstimate:
		return words.Estimate(format(lag), true)
	case unknownPartitions == 0:
		return format(lag)
	case lag == 0:
		return "unknown"
	}
	return "at least " + format(lag)
}

// oldestOf returns a clause with the age of the oldest waiting record, if that is known.
func oldestOf(lag *answer.Lag) string {
	if lag.Lag == 0 || lag.LagSeconds < 0 {
		return ""
	}
	return ", the oldest is " + words.Age(lag.LagSeconds) + " old"
}

// Lag prints the lag of a group, in total and for each partition.
func (p Printer) Lag(lag *answer.Lag) {
	p.Linef("%s", LagSummary(lag))
	p.PartitionLags(lag)
	if len(lag.Partitions) > 0 {
		p.members(lag.MemberList)
	}
}

// PartitionLags prints the owner, the committed offset and the lag of each partition of a group.
func (p Printer) PartitionLags(lag *answer.Lag) {
	if len(lag.Partitions) == 0 {
		return
	}
	w := New(p.Out)
	w.Row("PARTITION", "MEMBER", "COMMITTED", "END", "LAG", "OLDEST", "SKIPPED")
	for _, part := range lag.Partitions {
		at := fmt.Sprintf("%s/%d", part.Topic, part.Partition)
		member := part.Member
		oldest := ""
		switch n := len(lag.MemberList); {
		case n == 1:
			member = lag.MemberList[0].ID
		case n > 1:
			member = "any of " + decimal(n)
		case member == "":
			member = "none"
		}
		position := "no commit yet"
		if part.Offset >= 0 {
			position = decimal(part.Offset)
		}
		records := "unknown"
		if part.Lag >= 0 {
			records = words.Estimate(decimal(part.Lag), part.IsEstimate)
		}
		if part.Error != "" {
			w.Row(at, member, position, string(part.Error))
			continue
		}
		if part.Lag > 0 && part.LagSeconds >= 0 {
			oldest = words.Age(part.LagSeconds)
		}
		w.Row(at, member, position, decimal(part.HighWatermark), records, oldest, decimal(part.Skipped))
	}
	p.flush(w)
}
