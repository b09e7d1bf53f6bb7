package fault

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Another file fills the disk while the server is stopped.
func TestStartOnAFullDiskServesAndDeletes(t *testing.T) {
	testenv.Root(t)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=48m"); err != nil {
		harness.Missing(t, "a small file system: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := harness.StartOn(t, filepath.Join(disk, "data"))
	if got := s.Dial().Ask("SEND t precious"); got != "+OK t/0@0 memory" { // what a file system in memory is worth
		t.Fatal(got)
	}
	harness.Eventually(t, "the store has its reserve", func() bool {
		info, err := os.Stat(filepath.Join(s.Data, "logs", ".reserve"))
		return err == nil && info.Size() > 1<<20
	})
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	f, err := os.Create(filepath.Join(disk, "somebody-elses"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for block := make([]byte, 4096); err == nil; {
		_, err = f.Write(block)
	}
	s.Restart()
	l := s.Dial()
	l.Send("GET t\n")
	if l.Read(); l.Read() != "precious" {
		t.Error("the record cannot be read")
	}
	l = s.Dial()
	if got := l.Ask("TOPIC DELETE t"); got != "+OK t" {
		t.Error(got)
	}
}
