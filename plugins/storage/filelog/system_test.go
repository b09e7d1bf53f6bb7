package filelog_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
)

// New must detect an unsupported call at startup, in a new and in an existing data directory, so that writes do not
// fail later. Only preallocation is optional.
func TestNewRefusesFileSystemsThatLackACall(t *testing.T) {
	old := t.TempDir()
	s, err := filelog.New(filelog.Options{Data: old})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	for _, op := range []faultfs.Op{
		faultfs.Create, faultfs.Reopen, faultfs.Mkdir, faultfs.Rename, faultfs.Replace, faultfs.SyncDir, faultfs.Probe, faultfs.Write,
		faultfs.Sync, faultfs.Truncate,
	} {
		for _, data := range []string{t.TempDir(), old} {
			f := faultfs.New(vfs.OS())
			f.Inject(faultfs.Fault{Match: faultfs.On(op, ""), Times: -1, Err: syscall.EOPNOTSUPP})
			s, err := filelog.New(filelog.Options{Data: data, FS: f})
			if err == nil {
				_ = s.Stop()
			}
			if err == nil || !strings.Contains(err.Error(), "file system does not support") {
				t.Errorf("without %s: %v", op, err)
			}
		}
	}
	f := faultfs.New(vfs.OS())
	f.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Preallocate, ""), Times: -1, Err: syscall.EOPNOTSUPP})
	f.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Allocate, ""), Times: -1, Err: syscall.EOPNOTSUPP})
	s, err = filelog.New(filelog.Options{Data: old, FS: f})
	if err != nil {
		t.Fatalf("without blocks in advance: %v", err)
	}
	if err := s.Stop(); err != nil {
		t.Error(err)
	}
}
