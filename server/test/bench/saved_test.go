package bench

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

var savedPath = flag.String("results", "", "file in which a comparison saves each row; rows that the file already has are not measured again")

// savedRun has the finished rows of a run, so that a run that has failed or was interrupted can be completed.
type savedRun struct {
	Description string                 // see describeRun
	Flags       string                 // those that choose the contenders
	Rows        map[string]measurement // by id; a row that failed has none
}

// measurement is what the rounds of a row have produced.
type measurement struct {
	Readings   map[string]readings // by the name of the contender
	DiskLimits []float64           // each round's result of measureDisk, or for a headline load the milliseconds of a small fsync
	PeerCold   bool
}

// resume returns the run in a file, or the new run if there is no such file. It refuses to mix different runs. Changes
// that are not committed make no difference, because writing the page is such a change.
func (run savedRun) resume(path string, chosen []row) (savedRun, error) {
	text, err := os.ReadFile(path)
	if path == "" || errors.Is(err, os.ErrNotExist) {
		return run, nil
	}
	if err != nil {
		return savedRun{}, err
	}
	var old savedRun
	if err := json.Unmarshal(text, &old); err != nil {
		return savedRun{}, fmt.Errorf("read %s: %w", path, err)
	}
	if old.Flags != run.Flags || old.identity() != run.identity() && len(old.missing(chosen)) > 0 {
		return savedRun{}, fmt.Errorf("%s belongs to another run:\n%s%s", path, old.Description, old.Flags)
	}
	return old, nil
}

func (run savedRun) identity() string { return strings.ReplaceAll(run.Description, "-dirty", "") }

// missing returns the rows that have no measurement.
func (run savedRun) missing(chosen []row) (all []row) {
	for _, r := range chosen {
		if _, ok := run.Rows[r.id]; !ok {
			all = append(all, r)
		}
	}
	return all
}

// save replaces the file in one step. Without a path, it does nothing.
func (run savedRun) save(path string) error {
	if path == "" {
		return nil
	}
	text, err := json.Marshal(run)
	if err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", text, 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// savedFields returns pointers to the fields, by their names in the file.
func (s *reading) savedFields() map[string]any {
	return map[string]any{
		"records": &s.records, "valueBytes": &s.valueBytes, "latencies": &s.latencies, "driverSeconds": &s.driverSeconds,
		"rate": &s.rate, "server": &s.server, "client": &s.client, "mib": &s.mib, "diskRead": &s.diskRead, "diskWritten": &s.diskWritten,
		"stealPercent": &s.stealPercent, "probeMillis": &s.probeMillis,
	}
}

func (s reading) MarshalJSON() ([]byte, error) { return json.Marshal(s.savedFields()) }

func (s *reading) UnmarshalJSON(text []byte) error {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(text, &values); err != nil {
		return err
	}
	for name, field := range s.savedFields() {
		if err := json.Unmarshal(values[name], field); err != nil {
			return fmt.Errorf("field %s: %w", name, err)
		}
	}
	return nil
}

func TestResumeKeepsRowsOfTheSameRunOnly(t *testing.T) {
	every := reading{1, 2, []float64{3}, 4, 5, 6, 7, 8, 9, 10, disturbance{11, 12}} // without names, so that a new field is noticed
	old := savedRun{Description: "commit a.", Flags: "f", Rows: map[string]measurement{"1": {map[string]readings{thisName: {every}}, []float64{13}, true}}}
	path := filepath.Join(t.TempDir(), "results.json")
	if got, err := old.resume(path, rows); err != nil || !reflect.DeepEqual(got, old) {
		t.Errorf("without a file: %+v, %v", got, err)
	}
	must(t, old.save(path))
	for _, c := range []struct {
		name, description, flags, rows string
		isResumed                      bool
	}{
		{"same run", "commit a.", "f", "1,2", true},
		{"the page was written", "commit a-dirty.", "f", "1,2", true},
		{"other commit", "commit b.", "f", "1,2", false},
		{"other commit with nothing to measure", "commit b.", "f", "1", true},
		{"other contenders", "commit a.", "g", "1", false},
	} {
		got, err := savedRun{Description: c.description, Flags: c.flags}.resume(path, selectRows(c.rows))
		if (err == nil) != c.isResumed || c.isResumed && !reflect.DeepEqual(got, old) {
			t.Errorf("%s: %+v, %v", c.name, got, err)
		}
	}
	must(t, os.WriteFile(path, []byte("{"), 0o644))
	if _, err := old.resume(path, rows); err == nil {
		t.Error("a damaged file was accepted")
	}
}
