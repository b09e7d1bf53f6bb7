package bucketcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/format"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (cs *commands) keys(ctx context.Context, c *trunkline.Client, args []string) error {
	all, err := allPages(ctx, args[0], cs.prefix, c.BucketKeys)
	if err != nil {
		return err
	}
	return cs.printEntries(all, "KEY", func(e answer.Entry) string { return cell(e.Key) })
}

func (cs *commands) history(ctx context.Context, c *trunkline.Client, args []string) error {
	all, err := c.BucketHistory(ctx, args[0], args[1])
	if err != nil {
		return err
	}
	return cs.printEntries(all, "OPERATION", func(e answer.Entry) string { return e.Operation })
}

func (cs *commands) printEntries(all []answer.Entry, firstColumn string, first func(answer.Entry) string) error {
	if cs.shell.JSON {
		return cs.shell.PrintJSON(answer.Entries{Entries: all})
	}
	table := cs.shell.Table()
	table.Row(firstColumn, "REVISION", "TIME", "VALUE")
	for _, e := range all {
		value := fmt.Sprintf("%.60s", e.Value())
		if len(value) < e.Bytes {
			value += "…"
		}
		table.Row(first(e), fmt.Sprint(e.Revision), e.Time.Format(time.RFC3339), cell(value))
	}
	return table.Flush()
}

// get prints the exact bytes, except on a terminal.
func (cs *commands) get(ctx context.Context, c *trunkline.Client, args []string) error {
	e, err := c.BucketValue(ctx, args[0], args[1], cs.revision)
	switch {
	case err != nil:
		return err
	case cs.shell.JSON:
		return cs.shell.PrintJSON(e)
	case e.Operation != answer.OperationPut:
		return errcode.New(errcode.UnknownKey,
			fmt.Sprintf("revision %d has no value, because its operation is %s", e.Revision, e.Operation), "choose one that is a put")
	}
	value := e.Value()
	if cs.shell.IsTerminal(cs.shell.Out) {
		value = append(format.AppendVisible(nil, value), '\n')
	}
	_, err = cs.shell.Out.Write(value)
	return err
}
