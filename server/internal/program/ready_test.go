//go:build linux || darwin

package program

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
)

func TestReadyFileReplacesOnlyReports(t *testing.T) {
	line := fmt.Sprintf(`{"pid":%d,"client":"127.0.0.1:1","data":"/d"}`+"\n", os.Getpid())
	for name, tc := range map[string]struct {
		file, before string
		isLink       bool
		wantErr      string
	}{
		"new file":          {file: "new"},
		"empty file":        {file: "old"},
		"earlier report":    {file: "old", before: `{"pid":1,"client":"x"}`},
		"other content":     {file: "old", before: "listen: x", wantErr: "has other content"},
		"link":              {file: "link", before: `{"pid":1,"client":"x"}`, isLink: true},
		"missing directory": {file: "missing/new", wantErr: "name a new file in a writable directory"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if err := errors.Join(os.WriteFile("old", []byte(tc.before), 0o600), os.Symlink("old", "link")); err != nil {
				t.Fatal(err)
			}
			f := readyFile(tc.file).followLink()
			err := f.remove()
			if err == nil {
				err = f.write(readyReport{PID: os.Getpid(), Client: "127.0.0.1:1", Data: "/d"}, io.Discard)
			}
			if tc.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), tc.wantErr) {
					t.Fatalf("got %v, want %q", err, tc.wantErr)
				}
				return
			}
			if got, _ := os.ReadFile(tc.file); err != nil || string(got) != line {
				t.Fatalf("got %q, %v", got, err)
			}
			err = f.remove()
			if _, gone := os.Lstat(tc.file); err != nil || (gone == nil) != tc.isLink {
				t.Errorf("remove returns %v, and then Lstat %v", err, gone)
			}
		})
	}
}

func TestReadyFileOfAnotherServerStaysWhileItRuns(t *testing.T) {
	const endedPID = 1 << 30
	for pid, wantKept := range map[int]bool{os.Getppid(): true, endedPID: false} {
		f := readyFile(t.TempDir() + "/ready")
		if err := errors.Join(f.write(readyReport{PID: pid, Client: "127.0.0.1:1"}, io.Discard), f.remove()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(string(f)); (err == nil) != wantKept {
			t.Errorf("the report of process %d: %v, want it kept: %t", pid, err, wantKept)
		}
	}
}
