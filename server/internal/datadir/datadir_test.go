package datadir

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

func TestOpenRejectsDirectoriesWithForeignFiles(t *testing.T) {
	for _, test := range []struct {
		name    string
		files   []string
		refused string // what the error names; empty: the directory is taken
	}{
		{"empty", nil, ""},
		{"files elsewhere", []string{"src/main.c", "notes.txt"}, ""},
		{"mounted file system", []string{"lost+found/"}, ""},
		{"file system mounted for the logs", []string{"logs/lost+found/"}, ""},
		{"partitions to adopt", []string{"adopt/t-0/00000000000000000000.log"}, ""},
		{"interrupted first start", []string{"LOCK", "meta.properties.new"}, ""},
		{"empty directories", []string{"tmp/", "run/"}, ""},
		{"a user's tmp", []string{"tmp/thesis.txt"}, "tmp"},
		{"several", []string{"trash/photo.jpg", "run/notes.txt", "logs/app.log"}, "logs, run, trash"},
		{"a file in the place of a directory", []string{"archive"}, "archive"},
		{"data without an identity", []string{"logs/t-0/00000000000000000000.log", "meta/embedded.db"}, "logs, meta"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, name := range test.files {
				path := filepath.Join(dir, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if strings.HasSuffix(name, "/") {
					if err := os.MkdirAll(path, 0o700); err != nil {
						t.Fatal(err)
					}
					continue
				}
				if err := os.WriteFile(path, []byte("4711\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			d, err := Open(context.Background(), vfs.OS(), dir, 1, func(string) {})
			if err == nil {
				err = d.Close()
			}
			switch {
			case test.refused == "" && err != nil:
				t.Error(err)
			case test.refused != "" && (err == nil || !strings.Contains(err.Error(), "files in "+test.refused+",")):
				t.Errorf("error is %v, it should name %s", err, test.refused)
			}
		})
	}
}

func TestOpenExplainsIdentityErrors(t *testing.T) {
	for text, want := range map[string]string{
		"":                                       "is damaged: it names no format",
		"format=":                                "is damaged: it names no format",
		"format=1\n":                             "is damaged: it names no broker.id or no cluster.id",
		"version=1\nnode.id=1\ncluster.id=abc\n": "belongs to Kafka",
		"format=99\ncluster.id=c\nbroker.id=1\n": "start a newer version",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "meta.properties"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(context.Background(), vfs.OS(), dir, 1, func(string) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestOpenLeavesLockFileOfAnotherProgram(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "LOCK")
	const theirs = "held by a word processor\n"
	if err := os.WriteFile(path, []byte(theirs), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(context.Background(), vfs.OS(), dir, 1, func(string) {}); err == nil ||
		!strings.Contains(err.Error(), "LOCK belongs to another program") {
		t.Errorf("error is %v, it should name LOCK", err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != theirs {
		t.Errorf("LOCK holds %q, %v; want %q", got, err, theirs)
	}
}

func TestOpenLeavesNothingInARefusedDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "tmp", "thesis"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(context.Background(), vfs.OS(), dir, 1, func(string) {}); err == nil {
		t.Fatal("a directory with files of others is taken")
	}
	if _, err := os.Lstat(filepath.Join(dir, "LOCK")); !os.IsNotExist(err) {
		t.Errorf("LOCK stays in the directory: %v", err)
	}
}
