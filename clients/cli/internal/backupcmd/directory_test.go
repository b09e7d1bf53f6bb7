package backupcmd

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDirectoryWithOnlyIncidentalFilesCountsAsEmpty(t *testing.T) {
	for name, isEmpty := range map[string]bool{".DS_Store": true, "._notes": true, "notes": false, ".git": false} {
		path := t.TempDir()
		if err := os.WriteFile(filepath.Join(path, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		d, err := openForBackup(path, "cluster")
		if err == nil {
			d.close()
		}
		if (err == nil) != isEmpty {
			t.Errorf("%s: %v", name, err)
		}
	}
}
