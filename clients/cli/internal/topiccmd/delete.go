package topiccmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func (cs *commands) trimCommand() *cobra.Command {
	var f shell.DestroyFlags
	cmd := &cobra.Command{
		Use: "trim TOPIC/PARTITION@POSITION [--dry-run] [--yes]", Short: "Delete the records of a partition before a position", Args: shell.ArgCount(1, 1),
		ValidArgsFunction: cs.shell.CompleteTopics,
	}
	f.Declare(cmd)
	cmd.Long = "Delete the records of a partition before a position, permanently. " + shell.AsksHelp
	var addr address.Address
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		addr, err = shell.CheckAddress(args[0], (*address.Address).ForRead)
		if err != nil {
			return err
		}
		if addr.Partition == partition.None || addr.Position.Kind == address.None {
			return shell.Usage("%q lacks a partition or a position; write TOPIC/PARTITION@POSITION, such as orders/0@100", args[0])
		}
		return nil
	}
	cmd.RunE = cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		return cs.trimTopic(ctx, c, addr, f)
	})
	return cmd
}

func (cs *commands) removeCommand() *cobra.Command {
	var f shell.DestroyFlags
	cmd := &cobra.Command{
		Use: "rm NAME [--dry-run] [--yes]", Short: "Delete a topic and its records", Args: shell.ArgCount(1, 1), ValidArgsFunction: cs.shell.CompleteTopics,
		SuggestFor: []string{"delete", "remove"},
	}
	f.Declare(cmd)
	cmd.Long = "Delete a topic and its records, permanently. " + shell.AsksHelp
	cmd.RunE = cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		return cs.deleteTopic(ctx, c, args[0], f)
	})
	return cmd
}

// lossJSON is the output of --dry-run --json.
type lossJSON struct {
	DryRun     bool   `json:"dry_run"`
	Topic      string `json:"topic"`
	LogStart   string `json:"log_start,omitempty"` // the first record that would be left
	Records    int64  `json:"records"`
	Bytes      *int64 `json:"bytes,omitempty"`
	Unknown    int    `json:"unknown_partitions,omitempty"` // their records are not counted
	IsEstimate bool   `json:"estimate,omitempty"`           // Records may include offsets without records
	Attached   bool   `json:"attached,omitempty"`           // the uploaded records stay, and are not counted
}

func (l *lossJSON) recordsText() string { return words.Estimate(fmt.Sprint(l.Records), l.IsEstimate) }

func (cs *commands) trimTopic(ctx context.Context, c *trunkline.Client, addr address.Address, f shell.DestroyFlags) error {
	if f.DryRun {
		return cs.dryTrim(ctx, c, addr)
	}
	question := fmt.Sprintf("Remove the records below %s permanently?", addr)
	if err := cs.shell.ConfirmSame(ctx, f.Yes, question, topicID(ctx, c, string(addr.Topic))); err != nil {
		return err
	}
	start, err := c.TrimTopic(ctx, addr.String())
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(map[string]string{"log_start": start})
	}
	_, err = fmt.Fprintf(cs.shell.Out, "%s is the first record now\n", start)
	return err
}

// topicID returns a function that looks up the id of a topic. The id is empty after an error.
func topicID(ctx context.Context, c *trunkline.Client, name string) func() string {
	return func() string {
		if topic, err := c.TopicInfo(ctx, name); err == nil {
			return topic.ID
		}
		return ""
	}
}

// dryTrim finds out where a trim would end.
func (cs *commands) dryTrim(ctx context.Context, c *trunkline.Client, addr address.Address) error {
	topic, err := c.TopicInfo(ctx, string(addr.Topic))
	if err != nil {
		return err
	}
	part, err := lookup.Partition(topic, addr.Partition)
	if err != nil {
		return err
	}
	start, err := lookup.Offset(ctx, c, addr, part)
	if err != nil {
		return err
	}
	loss := lossJSON{DryRun: true, Topic: topic.Name, LogStart: fmt.Sprintf("%s/%d@%d", topic.Name, addr.Partition, start), Records: int64(start - part.Start)}
	loss.IsEstimate = topic.HasGaps
	if part.Hidden > 0 || part.Delayed > 0 {
		loss.Records, err = countTrimmed(ctx, c, addr, part)
		if err != nil {
			return err
		}
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(loss)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "%s would be the first record; records that would be lost: %s\n", loss.LogStart, loss.recordsText())
	return err
}

// countTrimmed returns how many records a trim would delete in a partition with transactions, or why it would fail.
func countTrimmed(ctx context.Context, c *trunkline.Client, addr address.Address, part *trunkline.Partition) (int64, error) {
	all, err := c.Offsets(ctx, addr.String())
	if err != nil {
		return 0, err
	}
	if len(all) != 1 || all[0].Offset < 0 {
		return 0, fmt.Errorf("find %s: %w", addr, trunkline.ErrUnavailable)
	}
	at := all[0]
	records := int64(min(at.Offset, at.HighWatermark)-at.LogStart) - at.Hidden
	var outcome string
	switch {
	case addr.Position.Kind == address.Offset && at.Offset > at.HighWatermark:
		outcome = "be refused"
	case addr.Position.Kind != address.Offset && at.Offset >= at.HighWatermark && part.Delayed > 0:
		outcome = "delete " + words.Records(records) + " and stop"
	default:
		return records, nil
	}
	text := fmt.Sprintf("the trim would %s, because an open transaction begins at offset %d; trunkline transaction ls shows it", outcome, at.HighWatermark)
	return 0, &trunkline.ServerError{Code: errcode.OffsetOutOfRange, Text: text}
}

func (cs *commands) deleteTopic(ctx context.Context, c *trunkline.Client, name string, f shell.DestroyFlags) error {
	if f.DryRun {
		return cs.dryDelete(ctx, c, name)
	}
	question := "Delete the topic " + name + " and all its records?"
	if !cs.shell.JSON && isAttached(ctx, c, name) {
		cs.shell.Note("%s is attached, so its uploaded records stay in object storage.", name)
		question = "Detach the topic " + name + "?"
	}
	if err := cs.shell.ConfirmSame(ctx, f.Yes, question, topicID(ctx, c, name)); err != nil {
		return err
	}
	if err := c.DeleteTopic(ctx, name); err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(trunkline.Topic{Name: name})
	}
	_, err := fmt.Fprintf(cs.shell.Out, "deleted %s\n", name)
	return err
}

// isAttached returns false if that is not known. It asks only the leaders of tiered topics, which may be offline.
func isAttached(ctx context.Context, c *trunkline.Client, name string) bool {
	m, err := c.Metadata(ctx, name)
	if err != nil || m.Topics[0].Settings["tier"] != "on" {
		return false
	}
	t, err := c.TopicInfo(ctx, name)
	return err == nil && slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return p.Tier != nil && p.Tier.Attached })
}

// dryDelete prints the content of a topic without deleting it.
func (cs *commands) dryDelete(ctx context.Context, c *trunkline.Client, name string) error {
	t, err := c.TopicInfo(ctx, name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return p.Tier != nil && p.Tier.Attached }) {
		return cs.dryDetach(t)
	}
	records, bytes := table.Held(asAnswer(t))
	unknown := 0
	for _, p := range t.Partitions {
		if p.Log != nil {
			records += p.Delayed
		} else {
			unknown++
		}
	}
	cs.shell.NoteDelays(ctx, c, lookup.Delays(t))
	loss := lossJSON{DryRun: true, Topic: name, Records: records, Bytes: &bytes, Unknown: unknown, IsEstimate: t.HasGaps}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(loss)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "%s would be deleted; partitions: %d, records that would be lost: %s, %s\n",
		name, len(t.Partitions), loss.recordsText(), humanize.IBytes(uint64(bytes)))
	if err == nil && unknown > 0 {
		_, err = fmt.Fprintf(cs.shell.Out, "offline partitions, whose records would be lost too: %d\n", unknown)
	}
	return err
}

// dryDetach is dryDelete for an attached topic. That has records of its own only after a failed takeover.
func (cs *commands) dryDetach(t *trunkline.Topic) error {
	loss := lossJSON{DryRun: true, Topic: t.Name, Attached: true}
	for _, p := range t.Partitions {
		if p.Log != nil && p.Tier != nil {
			loss.Records += int64(max(p.End-max(p.Tier.UploadedEnd, p.Tier.LocalStart), 0))
		}
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(loss)
	}
	_, err := fmt.Fprintf(cs.shell.Out, "%s would be detached; its uploaded records stay in object storage; local records that would be lost: %d\n",
		t.Name, loss.Records)
	return err
}
