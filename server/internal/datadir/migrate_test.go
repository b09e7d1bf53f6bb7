package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// storedMarks opens a directory, changes it, and returns the marks that a later start finds in the file.
func storedMarks(t *testing.T, path string, change func(*Dir) error) marks {
	t.Helper()
	d, err := Open(t.Context(), vfs.OS(), path, 1, func(string) {})
	must(t, err)
	must(t, change(d))
	must(t, d.Close())
	text, err := os.ReadFile(filepath.Join(path, propertiesName))
	must(t, err)
	return parseProperties(text).marks()
}

func TestMigrateKeepsTheMarksOfOldFormats(t *testing.T) {
	keep := func(*Dir) error { return nil }
	migrate := (*Dir).Migrate
	for name, row := range map[string]struct {
		text   string
		change func(*Dir) error
		want   marks
	}{
		"first release":           {"format=1", migrate, marks{format: 10, unsignedLetters: true}},
		"users":                   {"format=3", migrate, marks{format: 10, users: true, unsignedLetters: true}},
		"first journal":           {"format=4\nusers=true", migrate, marks{format: 10, users: true, journal: true, unsignedLetters: true}},
		"raised by the journal":   {"format=8\njournal=true\nlasting.format=0", migrate, marks{format: 10, journal: true, unsignedLetters: true}},
		"signed letters":          {"format=8\njournal=true\nlasting.format=7", migrate, marks{format: 10, journal: true}},
		"first signed letter":     {"format=6", (*Dir).MarkLettersSigned, marks{format: 10}},
		"refused start":           {"format=2\ndirectory.id=d", keep, marks{format: 2}},
		"broker":                  {"format=3\ndirectory.id=d", migrate, marks{format: 10, users: true}},
		"feature of this release": {"format=10\nusers=true", (*Dir).RaiseFormat, marks{format: 11, users: true}},
		"journal of this release": {"format=11", func(d *Dir) error { return d.MarkJournal(true) }, marks{format: 11, journal: true}},
		"first user":              {"format=10", (*Dir).MarkUsers, marks{format: 10, users: true}},
	} {
		t.Run(name, func(t *testing.T) {
			path := t.TempDir()
			must(t, os.WriteFile(filepath.Join(path, propertiesName), []byte(row.text+"\ncluster.id=c\nbroker.id=1\n"), 0o600))
			for _, change := range []func(*Dir) error{row.change, keep} {
				if got := storedMarks(t, path, change); got != row.want {
					t.Fatalf("got %+v, want %+v", got, row.want)
				}
			}
		})
	}
}
