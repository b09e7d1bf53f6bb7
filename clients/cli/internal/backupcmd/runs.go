package backupcmd

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// listedRun describes what a restore of one run would create.
type listedRun struct {
	Run      int       `json:"run"`
	Began    time.Time `json:"began,omitzero"`
	Topics   []string  `json:"topics"`
	Groups   int       `json:"groups"`
	Users    int       `json:"users"`
	Bytes    int64     `json:"bytes"`     // of its records
	NewBytes int64     `json:"new_bytes"` // that this run has copied
	Missed   []missed  `json:"missed,omitempty"`
	Error    string    `json:"error,omitempty"` // why it cannot be restored whole
}

// lister checks each file once, although many runs have it.
type lister struct {
	directory
	verify  bool
	checked map[string]error // by path
}

// listRuns takes no lock, so that it neither waits for a backup nor stops one.
func (s *commands) listRuns(path string, verify bool) error {
	l := lister{directory: directory{path: path}, verify: verify, checked: make(map[string]error)}
	if err := l.loadRuns(s.Note); err != nil {
		return err
	}
	var all []listedRun
	for number := l.Oldest; number <= l.Newest; number++ {
		all = append(all, l.describe(number))
	}
	if l.readIndex() == nil { // --keep may have deleted runs meanwhile
		all = slices.DeleteFunc(all, func(r listedRun) bool { return r.Run < l.Oldest })
	}
	if err := s.printRuns(&l.directory, all); err != nil {
		return err
	}
	if slices.ContainsFunc(all, func(r listedRun) bool { return r.Error != "" }) {
		return fmt.Errorf("%s has damaged runs; trunkline backup --verify creates an intact run", path)
	}
	return nil
}

func (l *lister) describe(number int) listedRun {
	r, err := l.readRun(number)
	if err != nil {
		return listedRun{Run: number, Topics: []string{}, Error: err.Error()}
	}
	listed := listedRun{Run: number, Began: r.Began, Topics: []string{}, Groups: len(r.Groups), Users: len(r.Users), Missed: r.Missed}
	for _, t := range r.Topics {
		listed.Topics = append(listed.Topics, t.Name)
		for _, f := range slices.Concat(t.Files...) {
			listed.Bytes += f.Bytes
			if name, _ := parseFileName(f.Name); name.run == number {
				listed.NewBytes += f.Bytes
			}
			if err := l.check(l.topicPath(t.ID), f); err != nil {
				listed.Error = cmp.Or(listed.Error, err.Error())
			}
		}
	}
	return listed
}

func (l *lister) check(dir string, f file) error {
	path := filepath.Join(dir, f.Name)
	if err, isChecked := l.checked[path]; isChecked {
		return err
	}
	err := f.checkSize(dir)
	if err == nil && l.verify {
		err = f.verify(dir)
	}
	l.checked[path] = err
	return err
}

func (s *commands) printRuns(d *directory, all []listedRun) error {
	if s.JSON {
		return s.PrintJSON(map[string]any{"directory": d.path, "cluster": d.Cluster, "runs": all})
	}
	w := s.Table()
	w.Row("RUN", "BEGAN", "TOPICS", "GROUPS", "USERS", "SIZE", "NEW", "STATE")
	for _, r := range all {
		if r.Began.IsZero() {
			w.Row(fmt.Sprint(r.Run), "", "", "", "", "", "", r.Error)
			continue
		}
		state := "complete"
		if len(r.Missed) > 0 {
			state = "lacks records that were deleted before they were copied"
		}
		w.Row(fmt.Sprint(r.Run), r.Began.Format(time.RFC3339), fmt.Sprint(len(r.Topics)), fmt.Sprint(r.Groups), fmt.Sprint(r.Users),
			size(r.Bytes), size(r.NewBytes), cmp.Or(r.Error, state))
	}
	return w.Flush()
}

func completeRun(_ *cobra.Command, args []string, begun string) (numbers []cobra.Completion, _ cobra.ShellCompDirective) {
	for _, path := range args {
		d := directory{path: path}
		if d.readIndex() != nil {
			continue
		}
		for number := d.Oldest; number <= d.Newest; number++ {
			if text := strconv.Itoa(number); strings.HasPrefix(text, begun) {
				numbers = append(numbers, text)
			}
		}
	}
	return numbers, cobra.ShellCompDirectiveNoFileComp
}
