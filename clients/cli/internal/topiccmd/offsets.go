package topiccmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

func (cs *commands) offsetsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "offsets TOPIC[/PARTITION][@POSITION]", Short: "Print the offsets for a time or another position",
		Long: "Print the offset that a start position refers to in each partition, and the timestamp of the record at that offset. A\n" +
			"time refers to the first record at or after that time. Without a position, the command prints the end of the log.",
		Example: "  trunkline topic offsets orders@2026-12-01\n  trunkline topic offsets orders/0@1h",
		Args:    shell.ArgCount(1, 1), ValidArgsFunction: cs.shell.CompleteTopics, SuggestFor: []string{"offset"},
	}
	var addr address.Address
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		addr, err = shell.CheckAddress(args[0], (*address.Address).ForRead)
		if err == nil {
			err = shell.CheckStored(&addr)
		}
		return err
	}
	cmd.RunE = cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error { return cs.showOffsets(ctx, c, addr) })
	return cmd
}

// offsetsJSON is the protocol's answer to OFFSETS.
type offsetsJSON struct {
	Topic      string                      `json:"topic"`
	Partitions []trunkline.PartitionOffset `json:"partitions"`
}

func (cs *commands) showOffsets(ctx context.Context, c *trunkline.Client, addr address.Address) error {
	list, err := c.Offsets(ctx, addr.String())
	if err != nil {
		return err
	}
	for _, at := range list {
		if at.Error != "" && err == nil {
			err = offsetError(fmt.Sprintf("%s/%d%s", addr.Topic, at.Partition, addr.Position), at)
		}
	}
	defer cs.shell.NoteDelays(ctx, c, lookup.OffsetDelays(string(addr.Topic), list))
	if cs.shell.JSON {
		return errors.Join(cs.shell.PrintJSON(offsetsJSON{string(addr.Topic), list}), err)
	}
	w := cs.shell.Table()
	w.Row("PARTITION", "OFFSET", "TIME OF ITS RECORD", "LOG START", "HIGH WATERMARK")
	number := func(o trunkline.Offset) string { return strconv.FormatInt(int64(o), 10) }
	for _, at := range list {
		offset := number(at.Offset)
		when := "none"
		if at.Error != "" {
			offset = string(at.Error)
		}
		if at.Timestamp != nil {
			when = timestamp.Milli(at.Timestamp.UnixMilli()).String()
		}
		w.Row(strconv.Itoa(int(at.Partition)), offset, when, number(at.LogStart), number(at.HighWatermark))
	}
	return errors.Join(w.Flush(), err)
}

// offsetError describes the error of one partition, for which the answer has only a code.
func offsetError(place string, at trunkline.PartitionOffset) error {
	text := fmt.Sprintf("%s cannot be looked up; trunkline get %s shows the cause", place, errcode.Quote(place))
	if at.Error == errcode.OffsetOutOfRange {
		text = fmt.Sprintf("%s stands for no offset: the partition has the offsets %d to %d", place, at.LogStart, at.HighWatermark)
	}
	return &trunkline.ServerError{Code: at.Error, Text: text}
}
