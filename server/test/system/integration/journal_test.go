package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// To simulate a power loss, the test kills the server and zeroes the segment bytes that the last journal entry covers.
func TestJournalRestoresRecordsAndIsGoneAfterAStop(t *testing.T) {
	const partitions = 8
	s := harness.Start(t)
	if harness.InCluster() || !harness.OverwritesInPlace(s.Data) {
		t.Skip("needs a lone server on ext4 or XFS")
	}
	if got := s.Dial().Ask("TOPIC CREATE t partitions=8"); !strings.HasPrefix(got, "+OK") {
		t.Fatal(got)
	}
	isInUse := func() bool {
		text, _ := os.ReadFile(filepath.Join(s.Data, "meta.properties"))
		return strings.Contains(string(text), "journal=true")
	}
	history, logs := harness.NewHistory("t"), filepath.Join(s.Data, "logs")
	var entries []journal.Entry
	harness.Eventually(t, "the server is killed with entries in its journal", func() bool {
		load := harness.StartLoad(t, s, "t", harness.LoadOptions{Name: fmt.Sprint(len(history.Acked), "."), Bytes: 50})
		harness.Eventually(t, "the journal is in use", isInUse)
		load.WaitMore(500)
		s.Kill()
		history.Add(load.End())
		content, _ := os.ReadFile(filepath.Join(logs, journal.Name))
		if entries, _ = journal.Parse(content); len(entries) == 0 {
			s.Restart()
		}
		return len(entries) > 0
	})
	last := entries[len(entries)-1]
	f, err := os.OpenFile(filepath.Join(logs, last.Path()), os.O_WRONLY, 0)
	if err == nil {
		defer f.Close()
		_, err = f.WriteAt(make([]byte, len(last.Batches)), last.Position)
	}
	if err != nil {
		t.Fatal(err)
	}
	verify := func() ([]byte, error) {
		return exec.Command(harness.Binary("trunkline"), "log", "verify", filepath.Join(logs, last.Dir)).CombinedOutput()
	}
	if out, err := verify(); err == nil || !strings.Contains(string(out), "start the server on this data directory once") {
		t.Errorf("log verify: %v\n%s", err, out)
	}
	wantDoctor := func(finding string) {
		out, _ := exec.Command(harness.Binary("trunkline"), "doctor", "-s", s.Client, "--data", s.Data).CombinedOutput()
		wantPart(t, string(out), finding)
	}
	wantDoctor("may be only in the journal")

	s.Restart()
	history.Check(t, s, partitions)
	load := harness.StartLoad(t, s, "t", harness.LoadOptions{Name: "last", Bytes: 50})
	harness.Eventually(t, "the journal is in use again", isInUse)
	s.Term()
	load.End()
	if _, err := os.Stat(filepath.Join(logs, journal.Name)); !os.IsNotExist(err) || isInUse() {
		t.Errorf("after a stop, the mark is %t; journal: %v", isInUse(), err)
	}
	if out, err := verify(); err != nil {
		t.Errorf("log verify: %v\n%s", err, out)
	}

	if err := os.WriteFile(filepath.Join(logs, journal.Name), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	wantDoctor(journal.KeptName + " has records")
}
