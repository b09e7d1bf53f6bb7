package bucketcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
)

func (cs *commands) put(ctx context.Context, c *trunkline.Client, args []string) error {
	if len(args) == 3 {
		return cs.change(ctx, c, natsbucket.Change{Bucket: args[0], Key: args[1], Value: []byte(args[2])})
	}
	limit := c.Info().MaxPayload
	value, err := io.ReadAll(io.LimitReader(shell.Interruptible(ctx, cs.shell.Stdin), int64(limit)+1))
	if err != nil {
		return fmt.Errorf("read the input: %w", err)
	}
	if len(value) > limit {
		return fmt.Errorf("%w: the input is longer than the %d bytes the server accepts", trunkline.ErrTooLarge, limit)
	}
	return cs.change(ctx, c, natsbucket.Change{Bucket: args[0], Key: args[1], Value: value})
}

func (cs *commands) remove(ctx context.Context, c *trunkline.Client, args []string) error {
	change := natsbucket.Change{Bucket: args[0], Key: args[1], Value: []byte{}, IsDelete: true}
	if _, refusal := change.Subject(); refusal != nil {
		return refusal
	}
	_, err := c.BucketValue(ctx, change.Bucket, change.Key, 0)
	isUnchecked := errors.Is(err, trunkline.ErrNotAllowed) // a deletion needs only the permission to publish
	if err != nil && !isUnchecked {
		return err
	}
	if err := cs.shell.Confirm(ctx, cs.yes, "Delete the key "+args[1]+" from the bucket "+args[0]+"?"); err != nil {
		return err
	}
	if err := cs.change(ctx, c, change); err != nil {
		return err
	}
	if isUnchecked {
		cs.shell.Note("The key may not have existed, which cannot be checked without the permission to read the bucket.")
	}
	return nil
}

func (cs *commands) change(ctx context.Context, c *trunkline.Client, change natsbucket.Change) error {
	subject, refusal := change.Subject()
	if refusal != nil {
		return refusal
	}
	if strings.Contains(subject, "/") {
		subject += "#" // otherwise the slash names a partition
	}
	m := &trunkline.Message{Value: change.Value}
	for _, h := range change.Headers() {
		m.Headers = append(m.Headers, trunkline.Header{Name: h[0], Value: []byte(h[1])})
	}
	ack, err := c.PublishSync(ctx, subject, m)
	if err != nil {
		return err
	}
	if ack.Durability == trunkline.DurabilityLive { // no topic records the subject
		bucket := natsbucket.Keys(change.Bucket)
		if t, err := c.TopicInfo(ctx, bucket.Topic); err == nil && t.IsKept {
			return natsbucket.Kept(bucket)
		}
		return natsbucket.Unknown(bucket)
	}
	receipt := change.Receipt(ack.Offset)
	if cs.shell.JSON {
		return cs.shell.PrintJSON(receipt)
	}
	verb := "stored"
	if change.IsDelete {
		verb = "deleted"
	}
	_, err = fmt.Fprintf(cs.shell.Out, "%s %s, revision %d\n", verb, receipt.Key, receipt.Revision)
	return err
}
