package chaos

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The packaging tests create mount namespaces while other tests run, and each new namespace inherits the mounts of the
// test disks.
func TestDiskWorksAfterPowerLossThoughAnotherNamespaceHasIt(t *testing.T) {
	disk := harness.NewDisk(t, "ext4")
	other := exec.CommandContext(t.Context(), "sleep", "600")
	other.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if err := other.Start(); err != nil {
		harness.Missing(t, "make a mount namespace: %v", err)
	}
	t.Cleanup(func() { _ = other.Wait() }) // the end of the context has killed it

	disk.PowerLoss()
	disk.Remount()

	if err := os.WriteFile(filepath.Join(disk.At, "file"), nil, 0o600); err != nil {
		t.Error(err)
	}
}
