package fault

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// fill uses up the space of a file system until free is called.
func fill(t *testing.T, disk string) (free func()) {
	t.Helper()
	name := filepath.Join(disk, "somebody-elses")
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	for block := make([]byte, 4096); err == nil; {
		_, err = f.Write(block)
	}
	return func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
		if err := os.Remove(name); err != nil {
			t.Error(err)
		}
	}
}

func TestGroupsOnAFullDisk(t *testing.T) {
	testenv.Root(t)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=48m"); err != nil {
		harness.Missing(t, "a small file system: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := harness.StartOn(t, filepath.Join(disk, "data"))
	l, late := s.Dial(), s.Dial()
	if got := l.Ask("SEND t x"); got != "+OK t/0@0 memory" {
		t.Fatal(got)
	}
	if got := l.Ask("JOIN g t"); !strings.HasPrefix(got, "+OK ") {
		t.Fatal(got)
	}
	if got := l.Read(); got != "ASSIGN g 1 t/0@0" {
		t.Fatal(got)
	}
	free := fill(t, disk)
	harness.Eventually(t, "a commit is refused", func() bool { // what was reserved is used first
		return strings.HasPrefix(l.Ask("COMMIT g 1 t/0@1"), "-ERR STORAGE_")
	})
	if got := late.Ask("JOIN h t"); !strings.HasPrefix(got, "+OK ") && !strings.HasPrefix(got, "-ERR ") {
		t.Errorf("got %q", got)
	}
	free()
	harness.Eventually(t, "a commit is stored", func() bool { return l.Ask("COMMIT g 1 t/0@1") == "+OK" })
	l = s.Dial()
	if got := l.Ask("JOIN i t"); !strings.HasPrefix(got, "+OK ") {
		t.Fatal(got)
	}
	if got := l.Read(); got != "ASSIGN i 1 t/0@0" {
		t.Fatal(got)
	}
}
