package bucketcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func (cs *commands) files(ctx context.Context, c *trunkline.Client, args []string) error {
	all, err := allPages(ctx, args[0], cs.prefix, c.BucketFiles)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(answer.Files{Files: all})
	}
	table := cs.shell.Table()
	table.Row("FILE", "SIZE", "TIME", "DESCRIPTION")
	for _, f := range all {
		if f.Link != "" {
			f.Description = "link to " + f.Link
		}
		table.Row(cell(f.Name), humanize.IBytes(uint64(f.Bytes)), f.Time.Format(time.RFC3339), cell(cmp.Or(f.Error, f.Description)))
	}
	return table.Flush()
}

func (cs *commands) download(ctx context.Context, c *trunkline.Client, args []string) error {
	if cs.output != "" {
		return cs.save(ctx, c, args[0], args[1])
	}
	if cs.shell.JSON || cs.shell.IsTerminal(cs.shell.Out) {
		return shell.Usage("a file is printed neither as JSON nor to a terminal; add --output FILE")
	}
	_, err := c.DownloadFile(ctx, args[0], args[1], cs.shell.Out)
	return err
}

// save overwrites no file, and leaves none after an error.
func (cs *commands) save(ctx context.Context, c *trunkline.Client, bucket, name string) error {
	out, err := os.OpenFile(cs.output, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return fmt.Errorf("%w; choose another --output", err)
	}
	f, err := c.DownloadFile(ctx, bucket, name, out)
	if err := cmp.Or(err, out.Close()); err != nil {
		return errors.Join(err, os.Remove(cs.output))
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(f)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "saved %s, %s\n", cs.output, humanize.IBytes(uint64(f.Bytes)))
	return err
}
