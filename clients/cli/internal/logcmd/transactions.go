package logcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// readBeginning returns the first bytes of a batch, with its header as b has it.
func readBeginning(from io.ReaderAt, b *kafkalog.Walked, bytes int64) (record.Batch, error) {
	batch := make(record.Batch, min(bytes, b.Size))
	_, err := from.ReadAt(batch, b.Position)
	copy(batch, b.Header)
	return batch, err
}

// outcomeOf returns "commit" or "abort" for a sound marker, and otherwise "".
func outcomeOf(from io.ReaderAt, b *kafkalog.Walked) string {
	if b.Err != nil || !b.Header.Control() {
		return ""
	}
	batch, readErr := readBeginning(from, b, kafkalog.ControlBytes)
	switch m, err := batch.Marker(); {
	case readErr != nil || err != nil:
		return ""
	case m.Commit:
		return "commit"
	}
	return "abort"
}

// readOutcomes finds the aborted batches, and refuses a log with an open transaction.
func (x *exporter) readOutcomes(ctx context.Context) error {
	for _, g := range x.dir.segments {
		if err := x.readOutcomesIn(ctx, g); err != nil {
			return err
		}
	}
	if first, isOpen := x.outcomes.Open(); isOpen {
		return fmt.Errorf("%s has an open transaction at offset %d; nothing was exported. Start the server, wait for the transaction or end it "+
			"with trunkline transaction abort, stop the server and export again", x.dir.path, first)
	}
	return nil
}

func (x *exporter) readOutcomesIn(ctx context.Context, g logSegment) error {
	f, in, err := x.dir.open(g)
	if err != nil {
		return err
	}
	defer f.Close()
	w := kafkalog.NewWalker(interruptible{ctx.Err, in}, g.size, x.gaps)
	for b := (kafkalog.Walked{}); w.Next(&b); {
		batch, err := b.Header, b.Err
		if err == nil && batch.Control() {
			batch, err = readBeginning(f, &b, kafkalog.ControlBytes)
		}
		if err == nil && batch.NextOffset() > x.dir.start {
			err = x.outcomes.Add(batch)
		}
		if err != nil {
			return err
		}
	}
	return w.Err()
}

// applyOutcome changes the header and the size of a transactional batch to those of an ordinary one, which is empty
// after an abort. So Kafka needs no index of transactions.
func (x *exporter) applyOutcome(from io.ReaderAt, b *kafkalog.Walked) error {
	if !b.Header.Transactional() || b.Header.Control() {
		return nil
	}
	batch, err := readBeginning(from, b, b.Size)
	if err != nil {
		return err
	}
	if x.outcomes.Aborted(batch.BaseOffset()) {
		batch = batch.AppendEmpty(nil)
	}
	batch.SetTransactional(false)
	b.Header = batch[:record.HeaderBytes]
	b.Size = int64(len(batch))
	return nil
}

// removeCheckpoints makes the server read the outcomes of transactions from the repaired log, because its checkpoints may
// name lost markers. It looks for them in the data directories of the damaged log and of the target.
func (r *repairer) removeCheckpoints(target string) error {
	topicID, err := kafkalog.ParsePartitionMetadata(r.metadata)
	if err != nil || len(r.lost) == 0 {
		return err
	}
	pattern := "*.transactions.*"
	if _, id, ok := kafkalog.ParsePartitionDir(filepath.Base(target)); ok {
		pattern = fmt.Sprintf("%d.transactions.*", id)
	}
	for _, log := range []string{r.dir.path, target} {
		dir := filepath.Join(log, "..", "..", "dedup", topicID)
		names, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
		for _, name := range names {
			if err := errors.Join(os.Remove(filepath.Join(dir, name)), platform.SyncDir(dir)); err != nil {
				return err
			}
		}
	}
	return nil
}
