package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/tombstone"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// committedJSON is the output of pub --atomic --json.
type committedJSON struct {
	Outcome string `json:"outcome"`
	Records int    `json:"records"`
	Bytes   uint64 `json:"bytes"` // of the values
}

// publishAtomic publishes all records of a source in one transaction.
func (cs *commands) publishAtomic(ctx context.Context, c *trunkline.Client, keys *keySearch, source *lineSource) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var limit *time.Timer // counts from the end of the input
	var size uint64
	start := time.Now()
	err := c.Transact(ctx, func(tx *trunkline.Tx) (err error) {
		size, err = addLines(ctx, tx, keys, source, c.Info().MaxPending)
		limit = time.AfterFunc(bulk.Patience, func() { cancel(context.DeadlineExceeded) })
		return err
	})
	limit.Stop()
	if unknown, ok := errors.AsType[*trunkline.UnknownOutcomeError](err); ok {
		return fmt.Errorf("%w; trunkline transaction abort %s %d reports the final outcome", err, errcode.Quote(unknown.ID), unknown.Serial)
	}
	if err != nil {
		return fmt.Errorf("no line is stored: %w", err)
	}
	unit := english.PluralWord(source.count(), "record", "")
	cs.shell.Note("%d %s committed, %s in %v", source.count(), unit, humanize.IBytes(size), time.Since(start).Round(time.Millisecond))
	source.placed = source.placed || source.corrects // a commit does not report the partitions
	cs.noteInput(source)
	if cs.shell.JSON {
		return cs.shell.PrintJSON(committedJSON{trunkline.TransactionCommitted, source.count(), size})
	}
	return nil
}

// leastBytes returns a lower bound of what a message counts against the limit of a transaction.
func leastBytes(m *trunkline.Message) int {
	const recordOverheadMin = 7
	n := recordOverheadMin + len(m.Key) + len(m.Value)
	for _, h := range m.Headers {
		n += len(h.Value)
	}
	return n
}

// addLines returns the size of the values. It stops reading when the server's limit is exceeded, unless that is 0.
func addLines(ctx context.Context, tx *trunkline.Tx, keys *keySearch, source *lineSource, limit int) (size uint64, _ error) {
	to := keys.to.String()
	keys.index = tombstone.NewIndex() // from the first line on, because a search does not see the earlier lines
	stage := func(_ context.Context, to string, m *trunkline.Message, _ func(trunkline.Ack, error)) error {
		return tx.Publish(to, m)
	}
	publish := keys.wrap(stage, func(context.Context) error { return nil })
	staged := 0
	for {
		m, number, err := source.next()
		if err == io.EOF {
			return size, nil
		}
		if err == nil && (source.records || source.encoding.addsHeaders()) {
			if name, isUnfit := bulk.UnfitHeader(m.Headers); isUnfit {
				err = fmt.Errorf("%w: a transaction cannot store header %q unchanged; leave --atomic out", trunkline.ErrInvalid, name)
			}
		}
		if err == nil {
			err = publish(ctx, to, m, nil)
		}
		if err != nil {
			return 0, fmt.Errorf("line %d: %w", number, err)
		}
		size += uint64(len(m.Value))
		staged += leastBytes(m)
		if limit > 0 && staged > limit {
			text := fmt.Sprintf("the transaction exceeds limits.pending of %d bytes; split it, or raise that limit", limit)
			return 0, &trunkline.ServerError{Code: errcode.TooLarge, Text: text}
		}
	}
}
