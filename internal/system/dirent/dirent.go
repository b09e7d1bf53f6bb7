// Package dirent classifies the entries of directories.
package dirent

import (
	"io/fs"
	"strings"
)

// IsIncidental reports whether the operating system adds such an entry to directories by itself, as macOS's Finder does. A
// directory that has only such entries counts as empty.
func IsIncidental(e fs.DirEntry) bool {
	return e.Name() == "lost+found" || e.Name() == ".DS_Store" || strings.HasPrefix(e.Name(), "._")
}
