package logcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/internal/system/dirent"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func (a *commands) logExportCommand() *cobra.Command {
	var to string
	var compacted bool
	cmd := &cobra.Command{
		Use:   "export DIR --to DIR [--compacted]",
		Short: "Copy a partition's directory for a Kafka broker",
		Long: "Copy a partition's log to a new directory for a Kafka broker, with indexes and epoch checkpoint. Stop the Kafka\n" +
			"broker, and put the files into the directory of the same partition, which must contain nothing but its own\n" +
			"partition.metadata. Make the broker's account their owner, because other accounts cannot read them. A log is rejected\n" +
			"if it is corrupt, or has an open transaction or deleted messages of a stream. Aborted records are left out.\n\n" +
			"The topic in Kafka must have one replica; add others afterwards. With more replicas, the broker copies the log of the\n" +
			"partition's leader a second after its start, and the exported records are gone.",
		Args: shell.ArgCount(1, 1), DisableFlagsInUseLine: true,
	}
	copyTo(cmd, &to)
	cmd.Flags().BoolVar(&compacted, "compacted", false, compactedHelp)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.Begin()
		return a.exportLog(cmd.Context(), args[0], to, compacted)
	}
	return cmd
}

// ExportJSON is the output of --json.
type ExportJSON struct {
	Dir      string `json:"dir"`
	Segments int    `json:"segments"`
	Batches  int64  `json:"batches"`
	Bytes    int64  `json:"bytes"`
	First    int64  `json:"first"`
	Next     int64  `json:"next"`
}

func (a *commands) exportLog(ctx context.Context, from, to string, compacted bool) error {
	d, to, err := a.copyFrom(from, to)
	if err != nil {
		return err
	}
	if d.hasRemovals() {
		return fmt.Errorf("%s can contain deleted messages of its stream, which Kafka would serve; nothing was exported. "+
			"Fill another topic with trunkline topic copy, and export that one", from)
	}
	gaps, err := d.gaps(compacted)
	if err != nil {
		return err
	}
	v := d.verifier(gaps, func(f kafkalog.Finding) {
		if a.JSON {
			a.Warn(errors.New(f.String()))
			return
		}
		a.Note("%s", f)
	})
	if err := d.verify(ctx, v, false); err != nil {
		return err
	}
	if n := v.Findings(); n > 0 {
		return fmt.Errorf("%s is damaged, errors: %d; nothing was exported. Start the server on it, which truncates an incomplete last write, "+
			"stop it and export again; or export the output of trunkline log repair, or a replica", from, n)
	}
	x := &exporter{dir: d, next: v.Next(), gaps: gaps}
	if err := x.readOutcomes(ctx); err != nil {
		return err
	}
	if n := x.outcomes.Unmarked(); n > 0 {
		a.Warn(fmt.Errorf("batches that count as aborted, because their markers may be lost: %d", n))
	}
	if err := x.make(ctx, to, x.fill); err != nil {
		return fmt.Errorf("export to %s: %w", to, err)
	}
	done := ExportJSON{to, x.segments, x.batches, x.bytes, int64(x.first), int64(x.next)}
	if a.JSON {
		return a.PrintJSON(done)
	}
	_, err = fmt.Fprintf(a.Out, "exported to %s: segments %d, batches %d, bytes %d, offsets %d to %d\n",
		to, done.Segments, done.Batches, done.Bytes, done.First, done.Next-1)
	return err
}

// hasRemovals reports whether the data directory around the log lists deleted messages for it.
func (d *logDir) hasRemovals() bool {
	text, _ := os.ReadFile(d.file(kafkalog.PartitionMetadataName))
	topicID, err := kafkalog.ParsePartitionMetadata(text)
	if err != nil {
		return false
	}
	_, err = os.Stat(filepath.Join(d.path, "..", "..", "removed", topicID, fmt.Sprintf("%d.removed-1", d.partition)))
	return err == nil
}

// copyTo gives a command the flag that names where it copies a log to.
func copyTo(cmd *cobra.Command, to *string) {
	cmd.Flags().StringVar(to, "to", "", "destination `DIR`, which must be empty or not exist")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if *to == "" {
			return fmt.Errorf("name the directory to copy to with --to")
		}
		return nil
	}
}

// copyFrom lists the log to copy and returns the target's absolute path. It refuses a target that is not empty or is
// inside the log's directory.
func (a *commands) copyFrom(from, to string) (d *logDir, target string, err error) {
	if d, err = listLog(from); err != nil {
		return nil, "", err
	}
	if to, err = filepath.Abs(to); err != nil {
		return nil, "", err
	}
	if to == d.path || strings.HasPrefix(to, d.path+string(filepath.Separator)) {
		return nil, "", shell.Usage("%s is inside the log that is copied; name another directory", to)
	}
	entries, err := os.ReadDir(to)
	entries = slices.DeleteFunc(entries, dirent.IsIncidental)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return d, to, nil
	case err != nil:
		return nil, "", err
	case len(entries) > 0:
		return nil, "", fmt.Errorf("%s is not empty: it has %s; name a new or empty directory", to, entries[0].Name())
	}
	return d, to, nil
}

// exporter copies a verified log.
type exporter struct {
	logCopy
	dir  *logDir
	next record.Offset // the log's end
	gaps record.Offset // below it records may be missing

	outcomes kafkalog.Transactions
}

// logCopy is a partition's directory that is being written.
type logCopy struct {
	target   string
	first    record.Offset // the first one copied
	segments int
	batches  int64
	bytes    int64
	buf      []byte
	index    *kafkalog.IndexWriter
}

const (
	exportDirMode  = 0o750
	exportFileMode = 0o640
	exportBuffer   = 1 << 20
)

// make creates the target with the content that fill writes. It builds and syncs everything under a temporary name, so
// that the target is always complete.
func (x *logCopy) make(ctx context.Context, target string, fill func(context.Context) error) error {
	parent := filepath.Dir(target)
	if err := makeParents(parent); err != nil {
		return err
	}
	x.target = filepath.Join(parent, fmt.Sprintf(".copying-%d", os.Getpid())) // a topic's name may leave no room for more
	if err := os.Mkdir(x.target, exportDirMode); err != nil {
		return err
	}
	x.buf = make([]byte, exportBuffer)
	x.index = kafkalog.NewIndexWriter(0, kafkalog.IndexIntervalBytes)
	err := fill(ctx)
	if err == nil {
		err = platform.SyncDir(x.target)
	}
	if err == nil {
		err = platform.RenameDir(x.target, target) // replaces only an empty directory
	}
	if err != nil {
		if removed := os.RemoveAll(x.target); removed != nil {
			return fmt.Errorf("%w; the incomplete copy remains: %w", err, removed)
		}
		return fmt.Errorf("%w; nothing was left there", err)
	}
	return platform.SyncDir(parent)
}

func (x *exporter) fill(ctx context.Context) error {
	for _, g := range x.dir.segments {
		if err := x.segment(ctx, g); err != nil {
			return err
		}
	}
	if x.batches == 0 || x.dir.segments[len(x.dir.segments)-1].size == 0 {
		// Without batches, an empty segment preserves the end of the log.
		if err := x.write(kafkalog.SegmentName(max(x.next, x.dir.start)), nil); err != nil {
			return err
		}
		x.segments++
	}
	if x.batches == 0 {
		x.first = max(x.next, x.dir.start)
		x.next = x.first
	}
	epochs, _ := kafkalog.Epochs(nil).Assign(0, x.first)
	return x.write(kafkalog.EpochCheckpointName, epochs.AppendText(nil))
}

// segment copies the batches of a segment that were not trimmed. If its first ones were, the copy gets a new name.
func (x *exporter) segment(ctx context.Context, g logSegment) (err error) {
	f, in, err := x.dir.open(g)
	if err != nil {
		return err
	}
	defer f.Close()
	var out *copied
	w := kafkalog.NewWalker(in, g.size, x.gaps)
	for b := (kafkalog.Walked{}); w.Next(&b); {
		if err := errors.Join(ctx.Err(), b.Err); err != nil {
			out.abandon()
			return err
		}
		if b.Header.NextOffset() <= x.dir.start {
			continue
		}
		if out == nil {
			base := g.base
			if base < x.dir.start {
				base = b.Header.BaseOffset()
			}
			if out, err = x.create(base); err != nil {
				return err
			}
		}
		b.Header.SetEpoch(0) // a broker refuses epochs above its own; the checksum does not cover it
		exported := b
		err = x.applyOutcome(f, &exported)
		if err == nil {
			err = x.batch(out, f, &exported)
		}
		if err != nil {
			out.abandon()
			return err
		}
	}
	if err := w.Err(); err != nil || out == nil {
		out.abandon()
		return err
	}
	return x.finish(out)
}

// copied is a segment that is being written.
type copied struct {
	base record.Offset
	file *os.File
	out  *bufio.Writer
	size int64
}

func (c *copied) abandon() {
	if c != nil {
		c.file.Close()
	}
}

func (x *logCopy) create(base record.Offset) (*copied, error) {
	f, err := os.OpenFile(filepath.Join(x.target, kafkalog.SegmentName(base)), os.O_WRONLY|os.O_CREATE|os.O_EXCL, exportFileMode)
	if err != nil {
		return nil, err
	}
	if x.batches == 0 {
		x.first = base
	}
	x.segments++
	x.index.Reset(base, kafkalog.IndexIntervalBytes)
	return &copied{base: base, file: f, out: bufio.NewWriterSize(f, exportBuffer)}, nil
}

// batch copies one batch, with its header as b has it.
func (x *logCopy) batch(to *copied, from io.ReaderAt, b *kafkalog.Walked) error {
	if err := x.index.Add(b.Header, to.size); err != nil {
		return err
	}
	to.out.Write(b.Header) // keeps its first error
	rest := io.NewSectionReader(from, b.Position+record.HeaderBytes, b.Size-record.HeaderBytes)
	// Hidden behind a plain Writer, or all of it would go by the file's own, much smaller buffer.
	n, err := io.CopyBuffer(struct{ io.Writer }{to.out}, struct{ io.Reader }{rest}, x.buf)
	if err == nil && n != b.Size-record.HeaderBytes {
		err = io.ErrUnexpectedEOF
	}
	to.size += b.Size
	x.batches++
	x.bytes += b.Size
	return err
}

func (x *logCopy) finish(c *copied) error {
	err := c.out.Flush()
	if err == nil {
		err = c.file.Sync()
	}
	if err := errors.Join(err, c.file.Close()); err != nil {
		return err
	}
	x.index.Close()
	if err := x.write(kafkalog.IndexName(c.base), x.index.Index()); err != nil {
		return err
	}
	return x.write(kafkalog.TimeIndexName(c.base), x.index.TimeIndex())
}

// write makes a small file, durably.
func (x *logCopy) write(name string, content []byte) error {
	f, err := os.OpenFile(filepath.Join(x.target, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, exportFileMode)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// makeParents creates a directory and its missing parents and syncs each.
func makeParents(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case err == nil && !info.IsDir():
		return fmt.Errorf("%s: %w", dir, syscall.ENOTDIR)
	case err == nil || !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if err := makeParents(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, exportDirMode); err != nil {
		return err
	}
	return platform.SyncDir(filepath.Dir(dir))
}
