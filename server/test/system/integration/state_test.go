package integration

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The test damages each small state file in turn. The server must start, serve exactly the records from the log start
// offset on, and accept new records.
func TestStartSurvivesDamagedStateFiles(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	for _, command := range []string{
		"TOPIC CREATE t", "SEND t old", "SEND t kept", "TOPIC TRIM t/0@1",
		"TOPIC CREATE m storage=memory retention.bytes=1MiB", "SEND m x",
	} {
		if got := l.Ask(command); !strings.HasPrefix(got, "+OK") {
			t.Fatalf("%s: %s", command, got)
		}
	}
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	var files []string
	err := filepath.WalkDir(s.Data, func(path string, d fs.DirEntry, err error) error {
		name := filepath.Base(path)
		if err != nil || d.IsDir() || strings.HasSuffix(name, ".log") || name == ".reserve" || name == "meta.properties" || name == "embedded.db" {
			return err
		}
		rel, err := filepath.Rel(s.Data, path)
		files = append(files, rel)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 10 {
		t.Fatalf("only %q", files)
	}
	for _, damage := range []struct {
		name string
		do   func([]byte) []byte
	}{
		{"empty", func([]byte) []byte { return nil }},
		{"cut off", func(b []byte) []byte { return b[:len(b)/2] }},
		{"garbage", func(b []byte) []byte { return []byte("\x00\xffgarbage\n") }},
	} {
		t.Run(damage.name, func(t *testing.T) {
			t.Parallel()
			for _, file := range files {
				checkDamagedStart(t, s.Data, file, damage.do)
			}
		})
	}
}

func checkDamagedStart(t *testing.T, from, file string, damage func([]byte) []byte) {
	t.Helper()
	data := t.TempDir()
	if err := os.CopyFS(data, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(data, file))
	if err == nil {
		err = os.WriteFile(filepath.Join(data, file), damage(content), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := harness.StartOn(t, data)
	l := s.Dial()
	l.Send("GET t\n")
	var got []string
	for len(got) == 0 || !strings.HasPrefix(got[len(got)-1], "+OK") && !strings.HasPrefix(got[len(got)-1], "-ERR") {
		got = append(got, l.Read())
	}
	if want := []string{"MSG t/0@1 0 4", "kept", "+OK t/0@2"}; !slices.Equal(got, want) {
		t.Errorf("%s: GET: %q", file, got)
	}
	if got := l.Ask("SEND t new"); got != "+OK t/0@2 disk" {
		t.Errorf("%s: SEND: %s", file, got)
	}
	if got := l.Ask("SEND m new"); !strings.HasPrefix(got, "+OK m/0@") || strings.HasPrefix(got, "+OK m/0@0 ") {
		t.Errorf("%s: SEND to a topic in memory: %s", file, got)
	}
	s.Kill()
}
