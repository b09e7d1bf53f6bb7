package logcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func (a *commands) logRepairCommand() *cobra.Command {
	var to string
	var compacted bool
	cmd := &cobra.Command{
		Use:   "repair DIR --to DIR [--compacted]",
		Short: "Copy the valid records of a corrupt partition to a new directory",
		Long: "Copy all valid records of a partition's directory to a new one, with their offsets. Ranges of offsets whose\n" +
			"records are lost stay empty and are printed. The corrupt directory is not changed.\n\n" +
			"A server moves a corrupt partition to quarantine/ in its data directory. Its error QUARANTINED has the\n" +
			"command that repairs it to its place in logs/. The running server then uses it within half a minute.",
		Example: "  cd trunkline-data && trunkline log repair quarantine/orders-0.5f4c… --to logs/orders-0",
		Args:    shell.ArgCount(1, 1), DisableFlagsInUseLine: true,
	}
	copyTo(cmd, &to)
	cmd.Flags().BoolVar(&compacted, "compacted", false, compactedHelp)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.Begin()
		return a.repairLog(cmd.Context(), args[0], to, compacted)
	}
	return cmd
}

// lostJSON is a range of offsets whose records are lost, as --json prints it.
type lostJSON struct {
	File     string         `json:"file"`
	Position int64          `json:"position"`
	From     int64          `json:"from"`
	To       int64          `json:"to"` // behind the last one
	Fault    kafkalog.Fault `json:"fault"`
	What     string         `json:"what"`
}

// RepairedJSON is the last line that --json prints of a repair.
type RepairedJSON struct {
	ExportJSON
	Lost int64 `json:"lost"` // offsets
}

func (a *commands) repairLog(ctx context.Context, from, to string, compacted bool) error {
	d, to, err := a.copyFrom(from, to)
	if err != nil {
		return err
	}
	r := &repairer{dir: d}
	if r.gaps, err = d.gaps(compacted); err != nil {
		r.gaps = math.MaxInt64 // the file that lists the gaps is damaged, so gaps are allowed everywhere
	}
	if err := r.know(ctx, to); err != nil {
		return err
	}
	err = r.make(ctx, to, func(ctx context.Context) error {
		if err := r.fill(ctx); err != nil {
			return err
		}
		return r.removeCheckpoints(to) // before a running server finds the copy
	})
	if err != nil {
		return fmt.Errorf("repair to %s: %w", to, err)
	}
	gone := int64(0)
	for _, l := range r.lost {
		gone += int64(l.To - l.From)
		if a.JSON {
			// The writer keeps its first error.
			_ = a.PrintJSON(lostJSON{l.file, l.Position, int64(l.From), int64(l.To), kafkalog.FaultOf(l.Err), l.Err.Error()})
			continue
		}
		fmt.Fprintf(a.Out, "%s position %d: %s\n", l.file, l.Position, l)
	}
	first := int64(d.segments[0].base)
	if a.JSON {
		return a.PrintJSON(RepairedJSON{ExportJSON{to, r.segments, r.batches, r.bytes, first, int64(r.next)}, gone})
	}
	_, err = fmt.Fprintf(a.Out, "repaired to %s: segments %d, batches %d, bytes %d, offsets %d to %d, of which %d are lost\n",
		to, r.segments, r.batches, r.bytes, first, r.next-1, gone)
	return err
}

// lostFrom is a range that is lost, and the segment where the damage is.
type lostFrom struct {
	kafkalog.Lost
	file string
}

func (l lostFrom) String() string {
	if l.To == l.From {
		return fmt.Sprintf("skipped data with unknown offsets: %v", l.Err)
	}
	return fmt.Sprintf("lost offsets %d to %d: %v", l.From, l.To-1, l.Err)
}

// repairer copies the valid batches of a log. It replaces damaged ones by batches without records, so that no offset is
// missing or used twice.
type repairer struct {
	logCopy
	dir      *logDir
	metadata []byte
	epochs   kafkalog.Epochs
	gaps     record.Offset // below it offsets may be missing without damage
	synced   record.Offset // the log reached this offset, according to the checkpoint next to the target
	next     record.Offset
	lost     []lostFrom
}

// know reads the files next to the segments. Damaged ones are ignored.
func (r *repairer) know(ctx context.Context, target string) (err error) {
	if r.metadata, err = r.dir.identity(); err != nil {
		return err
	}
	topic, id, ok := kafkalog.ParsePartitionDir(filepath.Base(target))
	text, err := os.ReadFile(filepath.Join(filepath.Dir(target), kafkalog.RecoveryPointCheckpointName))
	if ok && err == nil {
		if o, _, err := kafkalog.FindOffset(text, topic, id); err == nil {
			r.synced = o
		}
	}
	var votes kafkalog.EpochVotes
	take := func(_ *os.File, b *kafkalog.Walked) error { votes.Add(b.Header); return nil }
	err = r.salvage(ctx, func(logSegment) error { return nil }, take, func(string, kafkalog.Lost) error { return nil })
	if err != nil {
		return err
	}
	text, _ = os.ReadFile(r.dir.file(kafkalog.EpochCheckpointName)) // without it, the batches decide alone
	checkpoint, _ := kafkalog.ParseEpochs(text)
	r.epochs = votes.Epochs(checkpoint)
	if first := r.dir.segments[0].base; len(r.epochs) > 0 {
		r.epochs[0].Start = first // lost records before the first valid batch get its epoch
	} else {
		r.epochs, _ = r.epochs.Assign(0, first)
	}
	return nil
}

// asideName matches the names of directories that the store has set aside: <topic>-<partition>.<topic id>, with a
// number if that exists.
var asideName = regexp.MustCompile(`\.([0-9a-f]{32})(\.[0-9]+)?$`)

// identity returns the content of partition.metadata, which a server requires. If the file is damaged, the directory's
// name may contain the topic's id.
func (d *logDir) identity() ([]byte, error) {
	text, err := os.ReadFile(d.file(kafkalog.PartitionMetadataName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if _, err := kafkalog.ParsePartitionMetadata(text); err == nil {
		return text, nil
	}
	if id := asideName.FindStringSubmatch(d.path); id != nil {
		return kafkalog.PartitionMetadata(id[1])
	}
	return nil, fmt.Errorf("%s is missing or damaged, so no server would take the directory; copy the one of another partition of the topic",
		d.file(kafkalog.PartitionMetadataName))
}

// salvage walks through all segments. It calls begin for each segment, take for each valid batch and lose for each gap.
func (r *repairer) salvage(ctx context.Context, begin func(logSegment) error,
	take func(*os.File, *kafkalog.Walked) error, lose func(string, kafkalog.Lost) error) error {
	s := kafkalog.Salvager{GapsBelow: r.gaps, End: r.synced}
	for i, g := range r.dir.segments {
		f, _, err := r.dir.open(g)
		if err != nil {
			return err
		}
		next := record.Offset(-1)
		if i+1 < len(r.dir.segments) {
			next = r.dir.segments[i+1].base
		}
		s.Take = func(b *kafkalog.Walked) error { return errors.Join(ctx.Err(), take(f, b)) }
		s.Lose = func(l kafkalog.Lost) error { return lose(kafkalog.SegmentName(g.base), l) }
		if err = begin(g); err == nil {
			err = s.Segment(kafkalog.DamagedSegment{Log: f, Base: g.base, Size: g.size, Next: next})
		}
		f.Close()
		if err != nil {
			return err
		}
	}
	r.next = s.Next()
	return nil
}

func (r *repairer) fill(ctx context.Context) error {
	var out *copied
	begin := func(g logSegment) (err error) {
		if out != nil {
			err = r.finish(out)
		}
		if err == nil {
			out, err = r.create(g.base)
		}
		return err
	}
	err := r.salvage(ctx, begin, func(f *os.File, b *kafkalog.Walked) error {
		epoch, _ := r.epochs.EpochFor(b.Header.BaseOffset())
		b.Header.SetEpoch(epoch)
		return r.batch(out, f, b)
	}, func(file string, l kafkalog.Lost) error {
		r.lost = append(r.lost, lostFrom{l, file})
		return r.void(out, l.From, l.To)
	})
	if err != nil {
		out.abandon()
		return err
	}
	if err := r.finish(out); err != nil {
		return err
	}
	files := map[string][]byte{kafkalog.PartitionMetadataName: r.metadata, kafkalog.EpochCheckpointName: r.epochs.AppendText(nil)}
	if r.gaps > 0 {
		files[kafkalog.AdoptedBelowName] = kafkalog.AppendAdoptedBelow(nil, min(r.gaps, r.next))
	}
	if text, err := os.ReadFile(r.dir.file(kafkalog.SegmentTimesName)); err == nil { // without them retention starts again
		files[kafkalog.SegmentTimesName] = text
	}
	for name, content := range files {
		if err := r.write(name, content); err != nil {
			return err
		}
	}
	return r.own()
}

// void writes batches without records for the offsets [from, to). No batch spans two leader epochs.
func (r *repairer) void(out *copied, from, to record.Offset) error {
	if to-out.base > math.MaxInt32 { // an index cannot hold a larger distance
		r.gaps = max(r.gaps, to)
		return nil
	}
	for from < to {
		epoch, end := record.Epoch(0), to
		for _, e := range r.epochs {
			if e.Start > from {
				end = min(end, e.Start)
				break
			}
			epoch = e.Epoch
		}
		h := record.Emptied(from, end, epoch)
		if err := r.index.Add(h, out.size); err != nil {
			return err
		}
		out.out.Write(h) // keeps its first error
		out.size += int64(len(h))
		from = end
	}
	return nil
}

// own gives the copy the owner of the damaged directory, for a repair that runs as root.
func (r *repairer) own() error {
	info, err := os.Stat(r.dir.path)
	if err != nil {
		return err
	}
	if err := os.Chmod(r.target, info.Mode().Perm()); err != nil {
		return err
	}
	uid, gid, ok := platform.Owner(info)
	if !ok || uid == os.Geteuid() {
		return nil
	}
	return filepath.WalkDir(r.target, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chown(path, uid, gid)
	})
}
