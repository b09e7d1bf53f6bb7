package host

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestMakeRunDirRemovesSocketsAndNothingElse(t *testing.T) {
	data, err := os.MkdirTemp("/tmp", "rd") // a socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(data) })
	run := filepath.Join(data, "run")
	for _, dir := range []string{"storage-filelog/plugin-dir1", "metadata-embedded~", "holiday"} {
		if err := os.MkdirAll(filepath.Join(run, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(run, "storage-filelog", "plugin-dir1", "plugin1"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(run, "notes.txt"), []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Chmod(filepath.Join(run, "storage-filelog"), 0o070), os.Chmod(run, 0o577)); err != nil {
		t.Fatal(err)
	}
	got, err := MakeRunDir(data)
	if err != nil || got != run {
		t.Fatal(got, err)
	}
	entries, err := os.ReadDir(run)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if !slices.Equal(names, []string{"holiday", "notes.txt"}) {
		t.Errorf("left: %q", names)
	}
	if err := RemoveRunDir(run); err != nil {
		t.Errorf("a directory with other files: %v", err)
	}
}

func TestMakeRunDirFindsAShortPath(t *testing.T) {
	long := filepath.Join(t.TempDir(), "a-directory-whose-name-is-too-long-for-any-socket")
	if err := os.Mkdir(long, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", long)
	dir, err := MakeRunDir(long)
	if err != nil || len(dir) > runDirBytesMax {
		t.Fatal(dir, err)
	}
	if err := RemoveRunDir(dir); err != nil {
		t.Error(err)
	}
}
