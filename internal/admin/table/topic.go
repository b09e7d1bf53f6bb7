package table

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Topics prints a row for each topic.
func (p Printer) Topics(topics []answer.Topic) {
	head := []string{"TOPIC", "PARTITIONS", "RECORDS", "SIZE"}
	replicated := slices.ContainsFunc(topics, func(t answer.Topic) bool { return countReplicas(&t) > 1 })
	if replicated {
		head = append(head, "REPLICAS")
	}
	offline := slices.ContainsFunc(topics, func(t answer.Topic) bool { return CountOffline(&t) > 0 })
	if offline {
		head = append(head, "OFFLINE PARTITIONS")
	}
	w := New(p.Out)
	w.Row(head...)
	for _, t := range topics {
		records, size := Held(&t)
		count := words.Estimate(humanize.Comma(records), t.HasGaps && records > 0)
		row := []string{t.Name, decimal(len(t.Partitions)), count, humanize.IBytes(uint64(size))}
		if replicated {
			row = append(row, decimal(countReplicas(&t)))
		}
		if offline { // the numbers of records and bytes in them can be old
			row = append(row, decimal(CountOffline(&t)))
		}
		w.Row(row...)
	}
	p.flush(w)
}

// countReplicas returns the largest number of replicas that a partition has.
func countReplicas(t *answer.Topic) (n int) {
	for _, part := range t.Partitions {
		n = max(n, len(part.Replicas))
	}
	return n
}

// CountOffline returns the number of partitions that cannot be used now.
func CountOffline(t *answer.Topic) (n int) {
	for _, part := range t.Partitions {
		if part.Error != "" && errcode.Code(part.Error).Retriable() {
			n++
		}
	}
	return n
}

// Held returns the numbers of records and bytes in the partitions that report them.
func Held(t *answer.Topic) (records, size int64) {
	for _, part := range t.Partitions {
		if part.Extent != nil {
			records += int64(part.HighWatermark-part.Start) - part.Hidden
			size += part.Bytes
		}
	}
	return records, size
}

// Topic prints the settings and partitions of a topic.
func (p Printer) Topic(t *answer.Topic) {
	p.Linef("topic %s, id %s", t.Name, t.ID)
	w := New(p.Out)
	settings(w, t.Settings)
	if t.Mirror != "" {
		w.Row("  read-only", "copy of mirror "+t.Mirror)
	}
	settings(w, t.Flows)
	if len(t.Ignored) > 0 {
		w.Row("  ignored", strings.Join(t.Ignored, ", "))
	}
	p.flush(w)
	p.partitions(t)
	p.tiers(t)
}

func (p Printer) partitions(t *answer.Topic) {
	head := []string{"PARTITION", "LEADER"}
	replicated := countReplicas(t) > 1
	if replicated {
		head = append(head, "EPOCH", "REPLICAS", "IN SYNC")
	}
	head = append(head, "LOG START", "HIGH WATERMARK", "LOG END", "BYTES", "SEGMENTS")
	if slices.ContainsFunc(t.Partitions, func(part answer.Partition) bool { return part.Cleaning != nil }) {
		head = append(head, "DIRTY BYTES", "CLEANER")
	}
	w := &Table{out: p.Out, flags: tabwriter.AlignRight}
	w.Row(head...)
	for _, part := range t.Partitions {
		row := []string{decimal(part.Partition), words.Brokers([]int32{part.Leader})}
		if replicated {
			row = append(row, decimal(part.Epoch), words.Brokers(part.Replicas), words.Brokers(part.ISR))
		}
		if part.Extent == nil || part.Error != "" { // the extent of a partition that is offline can be old
			w.Row(append(row, part.Error, "", "", "", "")...)
			continue
		}
		row = append(row, decimal(part.Start), decimal(part.HighWatermark), decimal(part.End), decimal(part.Bytes), decimal(part.Segments))
		if part.Cleaning != nil {
			row = append(row, decimal(part.Cleaning.DirtyBytes), part.Cleaning.State)
		}
		w.Row(row...)
	}
	p.flush(w, "SEGMENTS", "EPOCH", "LOG END", "DIRTY BYTES")
}

func tiered(t *answer.Topic) []answer.Partition {
	return slices.DeleteFunc(slices.Clone(t.Partitions), func(part answer.Partition) bool { return part.Tier == nil })
}

// tiers prints a second table for a tiered topic.
func (p Printer) tiers(t *answer.Topic) {
	all := tiered(t)
	if len(all) == 0 {
		return
	}
	w := &Table{out: p.Out, flags: tabwriter.AlignRight}
	w.Row("PARTITION", "LOCAL START", "LOCAL BYTES", "UPLOADED END", "REMOTE BYTES", "OBJECTS", "BACKLOG BYTES", "BACKLOG AGE")
	for _, part := range all {
		s := part.Tier
		local := []string{decimal(part.Partition), decimal(s.LocalStart), decimal(s.LocalBytes)}
		remote := []string{"?", "?", "?"}
		if s.UploadedEnd >= 0 {
			remote = []string{decimal(s.UploadedEnd), decimal(s.RemoteBytes), decimal(s.Objects)}
		}
		backlog := []string{decimal(s.BacklogBytes), (time.Duration(s.BacklogSeconds) * time.Second).String()}
		w.Row(slices.Concat(local, remote, backlog)...)
	}
	p.flush(w, "OBJECTS", "LOCAL BYTES", "BACKLOG AGE")
}

// TierNotes returns what the tables of a tiered topic do not show. The texts are not escaped.
func TierNotes(t *answer.Topic) (notes []string) {
	all := tiered(t)
	if len(all) > 0 && all[0].Tier.Attached {
		notes = append(notes, t.Name+" is attached from object storage, and is read-only; trunkline tier takeover permits writes")
	}
	failed := slices.DeleteFunc(all, func(part answer.Partition) bool { return part.Tier.Error == "" })
	if len(failed) == 0 {
		return notes
	}
	failure := fmt.Sprintf("%s/%d: %s", t.Name, failed[0].Partition, failed[0].Tier.Error)
	if len(failed) > 1 {
		failure += fmt.Sprintf(" (and %d more)", len(failed)-1)
	}
	return append(notes, failure+"; trunkline doctor says what to do")
}
