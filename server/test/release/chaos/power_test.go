package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// roundsATopic bounds what is read after every loss.
const roundsATopic = 20

func TestPowerLossLosesNothingAcknowledged(t *testing.T) {
	for kind, rounds := range map[string]int{"ext4": (*roundsFlag*2 + 2) / 3, "xfs": *roundsFlag / 3} {
		t.Run(kind, func(t *testing.T) {
			d, r := harness.NewDisk(t, kind), dice(t)
			s := harness.StartOn(t, filepath.Join(d.At, "data"))
			var sum tally
			var h *harness.History
			for round := range rounds {
				if round%roundsATopic == 0 {
					if h != nil && s.Dial().Ask("TOPIC DELETE "+h.Topic) != "+OK "+h.Topic {
						t.Fatalf("%s cannot be deleted", h.Topic)
					}
					h = harness.NewHistory(fmt.Sprintf("load-%d", round))
					create(t, s, h.Topic, "")
				}
				load, records := harness.LoadOptions{Name: fmt.Sprintf("r%d.", round), Bytes: 200}, 1+r.IntN(recordsMax)
				if round%2 == 1 { // small groups, and time for the journal to begin
					load.Bytes, records = 0, records+2*recordsMax
				}
				sum.add(lose(t, s, d, fire{load, records, h}))
				if h.Check(t, s, partitions); t.Failed() {
					t.Fatalf("in round %d", round)
				}
			}
			replays := strings.Count(s.Stderr(), "replayed the journal")
			t.Logf("power loss on %s: %d rounds, %d with entries in the journal, %s", kind, rounds, replays, sum)
		})
	}
}

// The journal grows only on a larger disk and under a heavier load than those of the other tests.
func TestPowerLossWithAGrownJournalLosesNothingAcknowledged(t *testing.T) {
	const recordBytes = 1000
	const partitions = 48 // with few partitions, checkpoints are cheap and the journal stays small
	for _, kind := range []string{"ext4", "xfs"} {
		t.Run(kind, func(t *testing.T) {
			d, r := harness.NewDiskOfSize(t, kind, 4<<30), dice(t)
			s := harness.StartOn(t, filepath.Join(d.At, "data"))
			for round := range max(2, *roundsFlag/15) {
				h := harness.NewHistory(fmt.Sprintf("load-%d", round))
				if got := s.Dial().Ask(fmt.Sprintf("TOPIC CREATE %s partitions=%d", h.Topic, partitions)); got != "+OK "+h.Topic {
					t.Fatal(got)
				}
				load := harness.StartLoad(t, s, h.Topic, harness.LoadOptions{Name: "grow", Bytes: recordBytes})
				harness.Eventually(t, "the journal has grown", func() bool {
					info, err := os.Stat(filepath.Join(s.Data, "logs", journal.Name))
					return err == nil && info.Size() == journal.FileBytesMax
				})
				h.Add(load.End())
				// The entries reach the blocks that were only allocated, and sometimes the second half.
				records := (journal.FileBytes + r.IntN(journal.FileBytesMax*3/4)) / recordBytes
				lose(t, s, d, fire{harness.LoadOptions{Bytes: recordBytes}, records, h})
				if h.Check(t, s, partitions); t.Failed() {
					t.Fatalf("in round %d", round)
				}
				if got := s.Dial().Ask("TOPIC DELETE " + h.Topic); got != "+OK "+h.Topic {
					t.Fatal(got)
				}
			}
			if !strings.Contains(s.Stderr(), "replayed the journal") {
				t.Error("the journal never had entries")
			}
		})
	}
}

// tally counts publishes by what came of them.
type tally struct{ acked, refused, unknown int }

func (s *tally) add(h *harness.History) {
	s.acked += len(h.Acked)
	s.refused += len(h.Refused)
	s.unknown += h.Unknown
}

func (s tally) String() string {
	return fmt.Sprintf("%d records acknowledged, %d refused, %d without an outcome", s.acked, s.refused, s.unknown)
}

// fire is a load, and how many of its records are acknowledged before the fault.
type fire struct {
	harness.LoadOptions
	records int
	history *harness.History // of the topic
}

// recordsMax bounds the records that are acknowledged before a fault.
const recordsMax = 2000

// lose takes the power away under a load, and starts the server again on what is left.
// What came of the load is returned, and added to the topic's history.
func lose(t *testing.T, s *harness.Server, d *harness.Disk, under fire) *harness.History {
	t.Helper()
	h := under.history
	l := harness.StartLoad(t, s, h.Topic, under.LoadOptions)
	l.WaitMore(under.records)
	probe := s.Dial()
	thaw := s.Freeze()
	d.PowerLoss()
	thaw()
	acknowledgesNothing(t, probe, h.Topic)
	s.Kill()
	lost := l.End()
	h.Add(lost)
	d.Remount()
	s.Restart()
	return lost
}

// acknowledgesNothing publishes to a server whose disk is gone. What was under way may be answered first.
func acknowledgesNothing(t *testing.T, l *harness.Line, topic string) {
	t.Helper()
	for p := range partitions {
		got := l.Ask(fmt.Sprintf("SEND %s/%d probe", topic, p))
		if !strings.HasPrefix(got, "-ERR STORAGE_UNKNOWN") && !strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") {
			t.Errorf("without a disk, a publish is answered %q", got)
		}
	}
}

// This test shows that the other power loss tests can detect a loss: with sync=never, acknowledged records must go
// missing.
func TestPowerLossIsNoticed(t *testing.T) {
	d, r := harness.NewDisk(t, "ext4"), dice(t)
	s := harness.StartOn(t, filepath.Join(d.At, "data"))
	for round := range 20 {
		h := harness.NewHistory(fmt.Sprintf("load-%d", round))
		create(t, s, h.Topic, "sync=never")
		lose(t, s, d, fire{harness.LoadOptions{Ack: "page", Bytes: 200}, 1 + r.IntN(recordsMax), h})
		if f := h.Compare(t, s, partitions); len(f.Missing) > 0 {
			t.Logf("%d of %d records that were acknowledged without a sync are missing", len(f.Missing), len(h.Acked))
			return
		}
	}
	t.Error("nothing was ever missing")
}

func TestAbortedJournalAcknowledgesNothing(t *testing.T) {
	d, r := harness.NewDisk(t, "ext4"), dice(t)
	s := harness.StartOn(t, filepath.Join(d.At, "data"))
	h := harness.NewHistory("load")
	create(t, s, h.Topic, "")
	var sum tally
	rounds := max(3, *roundsFlag/20)
	for round := range rounds {
		l := harness.StartLoad(t, s, h.Topic, harness.LoadOptions{Name: fmt.Sprintf("r%d.", round), Bytes: 200})
		l.WaitMore(1 + r.IntN(recordsMax))
		probe := s.Dial()
		d.AbortJournal() // under load: the canary has to catch the syncs that succeed for nothing
		acknowledgesNothing(t, probe, h.Topic)
		s.Kill()
		lost := l.End()
		sum.add(lost)
		h.Add(lost)
		d.Remount()
		s.Restart()
		h.Check(t, s, partitions)
	}
	t.Logf("journal abort on ext4: %d rounds, %s", rounds, sum)
}
