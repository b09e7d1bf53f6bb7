package program

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/logcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// repaired repairs a log, checks that every offset of it is accounted for, and returns the batches that have records, by their base
// offsets, and where the log ends.
func repaired(t *testing.T, dir string) (sound map[record.Offset]string, end record.Offset) {
	t.Helper()
	to := filepath.Join(t.TempDir(), "or-ders-3")
	if got := log(t, "repair", dir, "--to", to); got.code != 0 {
		t.Fatalf("%+v", got)
	}
	if got := log(t, "verify", to); got.code != 0 {
		t.Errorf("repaired, and not sound: %+v", got)
	}
	sound = map[record.Offset]string{}
	for i, name := range names(t, to) { // in the order of offsets
		base, ok := kafkalog.ParseSegmentName(name)
		if !ok {
			continue
		}
		if len(sound) > 0 && base != end {
			t.Errorf("segment %d of file %d follows offset %d", base, i, end)
		}
		end = base
		for rest := readFile(t, to, name); len(rest) > 0; {
			size, err := record.SizeOf(rest)
			if err != nil {
				t.Fatal(err)
			}
			b := record.Batch(rest[:size])
			if err := b.Check(); err != nil || b.BaseOffset() != end {
				t.Fatalf("batch %d follows offset %d: %v", b.BaseOffset(), end, err)
			}
			if b.Count() > 0 {
				sound[b.BaseOffset()] = string(b)
			}
			end, rest = b.NextOffset(), rest[size:]
		}
	}
	return sound, end
}

// TestLogRepairLosesOnlyDamagedRecords flips bytes all over a log.
func TestLogRepairLosesOnlyDamagedRecords(t *testing.T) {
	dir, starts := logOnDisk(t)
	whole, end := repaired(t, dir)
	if len(whole) != 12 || end != 46 {
		t.Fatalf("of a sound log came %d batches, to offset %d", len(whole), end)
	}
	for _, base := range []record.Offset{10, 28} {
		segment := readFile(t, dir, kafkalog.SegmentName(base))
		var places []int
		for o, at := range starts {
			if o >= base && o < base+18 {
				for _, n := range []int{0, 7, 8, 11, 14, 16, 18, 23, 26, 58, 200} { // the fields of a header, and a record
					places = append(places, int(at)+n)
				}
			}
		}
		for _, at := range places {
			hit, from := record.Offset(0), int64(-1)
			for o, start := range starts {
				if o >= base && o < base+18 && start <= int64(at) && start > from {
					hit, from = o, start
				}
			}
			flipped := bytes.Clone(segment)
			flipped[at] ^= 0x11
			write(t, dir, kafkalog.SegmentName(base), flipped)
			got, gotEnd := repaired(t, dir)
			for o, batch := range whole {
				// The leader epoch can be told from the checkpoint.
				if isEpoch := int64(at)-from >= 12 && int64(at)-from < 16; got[o] != batch && (o != hit || isEpoch) {
					t.Errorf("byte %d of segment %d, in the batch of %d: the batch of %d is lost or another", at, base, hit, o)
				}
			}
			if gotEnd != end {
				t.Errorf("byte %d of segment %d: the log ends at %d", at, base, gotEnd)
			}
		}
		write(t, dir, kafkalog.SegmentName(base), segment)
	}
}

func TestLogRepair(t *testing.T) {
	for name, c := range map[string]struct {
		damage  func(t *testing.T, dir string, starts map[record.Offset]int64)
		batches int
		end     record.Offset
		says    string
	}{
		"junk between batches": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			spoil(t, dir, kafkalog.SegmentName(10), func(b []byte) []byte {
				return slices.Concat(b[:starts[13]], []byte(strings.Repeat("junk", 1000)), b[starts[13]:])
			})
		}, 12, 46, "skipped data with unknown offsets: "},
		"a segment that ends early": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			spoil(t, dir, kafkalog.SegmentName(10), func(b []byte) []byte { return b[:starts[22]+9] })
		}, 10, 46, "lost offsets 22 to 27: "},
		"a segment that is gone": {func(t *testing.T, dir string, _ map[record.Offset]int64) {
			if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(28))); err != nil {
				t.Fatal(err)
			}
		}, 6, 46, "lost offsets 28 to 45: no batch has these offsets"},
		"zeros at the end": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
				t.Fatal(err)
			}
			spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { clear(b[starts[40]:]); return b })
		}, 10, 40, "skipped data with unknown offsets: "},
		"a last batch that says how much it held": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
				t.Fatal(err)
			}
			spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { b[starts[43]+100]++; return b })
		}, 11, 46, "lost offsets 43 to 45: "},
		"one base offset, and none behind it": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
				t.Fatal(err)
			}
			spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { b[starts[43]+2]++; return b })
		}, 12, 46, "of which 0 are lost"},
		"three batches at the end": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
				t.Fatal(err)
			}
			spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte {
				for _, o := range []record.Offset{37, 40, 43} {
					b[starts[o]+100]++
				}
				return b
			})
		}, 9, 46, "lost offsets 37 to 45: "},
		"a batch of a later epoch than there is": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			write(t, dir, kafkalog.EpochCheckpointName, []byte("0\n1\n9 10\n"))
			spoil(t, dir, kafkalog.SegmentName(10), func(b []byte) []byte { b[starts[13]+14]++; return b })
		}, 12, 46, "of which 0 are lost"},
		"zeros at the beginning": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			spoil(t, dir, kafkalog.SegmentName(10), func(b []byte) []byte { return append(make([]byte, 8<<20), b...) })
		}, 12, 46, "skipped data with unknown offsets: "},
		"no leader epochs": {func(t *testing.T, dir string, starts map[record.Offset]int64) {
			write(t, dir, kafkalog.EpochCheckpointName, []byte("junk"))
			spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { b[starts[31]+100]++; return b })
		}, 11, 46, "lost offsets 31 to 33: "},
	} {
		t.Run(name, func(t *testing.T) {
			dir, starts := logOnDisk(t)
			c.damage(t, dir, starts)
			sound, end := repaired(t, dir)
			if len(sound) != c.batches || end != c.end {
				t.Errorf("%d batches are left, and the log ends at %d", len(sound), end)
			}
			if got := log(t, "repair", dir, "--to", filepath.Join(t.TempDir(), "x")); !strings.Contains(got.out, c.says) {
				t.Errorf("said is %q", got.out)
			}
		})
	}
}

// The tail of the log is missing, so only the recovery point checkpoint shows which offsets were acknowledged.
func TestLogRepairReusesNoAcknowledgedOffset(t *testing.T) {
	dir, starts := logOnDisk(t)
	if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
		t.Fatal(err)
	}
	spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { return b[:starts[40]] })
	logs := t.TempDir()
	write(t, logs, kafkalog.RecoveryPointCheckpointName, []byte("0\n1\nor-ders 3 46\n"))
	to := filepath.Join(logs, "or-ders-3")
	got := log(t, "repair", "--json", dir, "--to", to)
	var summary logcmd.RepairedJSON
	lines := strings.Split(strings.TrimSpace(got.out), "\n")
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &summary); err != nil || got.code != 0 {
		t.Fatalf("%+v: %v", got, err)
	}
	want := logcmd.RepairedJSON{
		ExportJSON: logcmd.ExportJSON{Dir: to, Segments: 2, Batches: 10, Bytes: summary.Bytes, First: 10, Next: 46}, Lost: 6,
	}
	if summary != want || len(lines) != 2 || !strings.Contains(lines[0], `"from":40,"to":46,"fault":"missing"`) {
		t.Errorf("said is %s", got.out)
	}
}

// The test corrupts the length of a batch whose record value contains encoded batches. The search for the next intact
// batch must not accept these inner batches.
func TestLogRepairIgnoresBatchesInsideValues(t *testing.T) {
	batch := func(base record.Offset, value string) string {
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{Value: []byte(value)})
		return string(b.Finish(base, 0))
	}
	for name, inner := range map[string]string{
		"far":             batch(1_000_000, "forged"),
		"near":            batch(5, "forged"),
		"two in a row":    batch(3, "forged") + batch(4, "forged"),
		"as its own":      batch(1, "forged"),
		"a chain, beyond": batch(2, "forged") + batch(3, "forged") + batch(4, "forged") + batch(5, "forged"),
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "or-ders-3")
			segment := []byte(batch(0, "first") + batch(1, inner) + batch(2, "third") + batch(3, "fourth") + batch(4, "fifth"))
			segment[len(batch(0, "first"))+9] ^= 0x40
			write(t, dir, kafkalog.SegmentName(0), segment)
			write(t, dir, kafkalog.EpochCheckpointName, []byte("0\n1\n0 0\n"))
			metadata, err := kafkalog.PartitionMetadata(strings.Repeat("0a", 16))
			if err != nil {
				t.Fatal(err)
			}
			write(t, dir, kafkalog.PartitionMetadataName, metadata)
			sound, end := repaired(t, dir)
			if end != 5 || sound[0] != batch(0, "first") || sound[2] != batch(2, "third") || sound[3] != batch(3, "fourth") || sound[4] != batch(4, "fifth") {
				t.Errorf("to offset %d, there are %v", end, sound)
			}
		})
	}
}

// A log that was repaired or adopted may have gaps in its offsets. A missing tail must still be reported as lost.
func TestLogRepairHandlesPreviouslyRepairedLog(t *testing.T) {
	dir, starts := logOnDisk(t)
	write(t, dir, kafkalog.AdoptedBelowName, kafkalog.AppendAdoptedBelow(nil, 46))
	if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
		t.Fatal(err)
	}
	spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { return b[:starts[40]] })
	aside := filepath.Join(t.TempDir(), "or-ders-3."+strings.Repeat("0a", 16)+".2")
	if err := os.Rename(dir, aside); err != nil {
		t.Fatal(err)
	}
	write(t, aside, kafkalog.PartitionMetadataName, []byte("junk"))
	logs := t.TempDir()
	write(t, logs, kafkalog.RecoveryPointCheckpointName, []byte("0\n1\nor-ders 3 46\n"))
	to := filepath.Join(logs, "or-ders-3")
	if got := log(t, "repair", aside, "--to", to); got.code != 0 || !strings.Contains(got.out, "lost offsets 40 to 45: ") {
		t.Errorf("%+v", got)
	}
	if id, err := kafkalog.ParsePartitionMetadata(readFile(t, to, kafkalog.PartitionMetadataName)); err != nil || id != strings.Repeat("0a", 16) {
		t.Errorf("it is %q's, %v", id, err)
	}
}

// The lost range has more offsets than one segment can span.
func TestLogRepairLeavesGapsBeyondIndexRange(t *testing.T) {
	dir, _ := logOnDisk(t)
	const far = 3_000_000_000
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte("far")})
	write(t, dir, kafkalog.SegmentName(far), b.Finish(far, 5))
	if err := os.Remove(filepath.Join(dir, kafkalog.SegmentName(46))); err != nil {
		t.Fatal(err)
	}
	to := filepath.Join(t.TempDir(), "or-ders-3")
	if got := log(t, "repair", dir, "--to", to); got.code != 0 || !strings.Contains(got.out, "lost offsets 46 to 2999999999: ") {
		t.Errorf("%+v", got)
	}
	if got := log(t, "verify", to); got.code != 0 || !strings.Contains(got.err, "offsets 10 to 3000000000") {
		t.Errorf("%+v", got)
	}
}

// Gaps are allowed if the user passes --compacted, or if the log has the marker file of an adopted log, even a damaged
// file.
func TestLogRepairDoesNotCountCompactedOffsetsAsLost(t *testing.T) {
	for name, args := range map[string][]string{"the file is damaged": nil, "by the flag": {"--compacted"}} {
		dir, starts := logOnDisk(t)
		spoil(t, dir, kafkalog.SegmentName(28), func(b []byte) []byte { return append(b[:starts[31]:starts[31]], b[starts[37]:]...) })
		if args == nil {
			write(t, dir, kafkalog.AdoptedBelowName, []byte("junk"))
		}
		to := filepath.Join(t.TempDir(), "or-ders-3")
		if got := log(t, append([]string{"repair", dir, "--to", to}, args...)...); got.code != 0 ||
			!strings.Contains(got.out, "batches 10, ") || !strings.Contains(got.out, "of which 0 are lost") {
			t.Errorf("%s: %+v", name, got)
		}
		if got := log(t, "verify", to); got.code != 0 {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestLogRepairRefuses(t *testing.T) {
	dir, _ := logOnDisk(t)
	there := t.TempDir()
	write(t, there, "x", nil)
	for want, args := range map[string][]string{
		"name the directory to copy to":         {dir},
		"is inside the log that is copied":      {dir, "--to", filepath.Join(dir, "x")},
		"is not empty":                          {dir, "--to", there},
		fmt.Sprintf("%s has no segment", there): {there, "--to", filepath.Join(there, "y")},
	} {
		if got := log(t, append([]string{"repair"}, args...)...); got.code == 0 || !strings.Contains(got.err, want) {
			t.Errorf("%v: %+v", args, got)
		}
	}
	if err := os.Remove(filepath.Join(dir, kafkalog.PartitionMetadataName)); err != nil {
		t.Fatal(err)
	}
	to := filepath.Join(t.TempDir(), "or-ders-3")
	if got := log(t, "repair", dir, "--to", to); got.code == 0 || !strings.Contains(got.err, "no server would take the directory") {
		t.Errorf("%+v", got)
	}
	whole, _ := logOnDisk(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := runWith(t, ctx, nil, "log", "repair", whole, "--to", to); got.code != shell.ExitInterrupted {
		t.Errorf("interrupted: %+v", got)
	}
	if left := names(t, filepath.Dir(to)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}
