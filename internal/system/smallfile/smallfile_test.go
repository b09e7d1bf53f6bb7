package smallfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestReadRefusesAFileAboveTheLimit(t *testing.T) {
	withSize := func(bytes int) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, make([]byte, bytes), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for name, tc := range map[string]struct {
		path  string
		bytes int
		err   error
	}{
		"empty":           {withSize(0), 0, nil},
		"at the limit":    {withSize(BytesMax), BytesMax, nil},
		"above the limit": {withSize(BytesMax + 1), 0, ErrTooLarge},
		"endless":         {"/dev/zero", 0, ErrTooLarge},
		"missing":         {filepath.Join(t.TempDir(), "none"), 0, fs.ErrNotExist},
	} {
		if text, err := Read(tc.path); len(text) != tc.bytes || !errors.Is(err, tc.err) {
			t.Errorf("%s: %d bytes, %v", name, len(text), err)
		}
	}
}
