//go:build linux || darwin

package server

import (
	"slices"

	"golang.org/x/sys/unix"
)

// fileStamp changes when a file is written or replaced, or a link on its path is. It is zero without a regular file.
type fileStamp struct {
	inode   uint64
	size    int64
	changed unix.Timespec
}

// fileWatch notices changes of files by polling. Events of inotify would miss swapped links and network file systems.
type fileWatch struct {
	paths  []string
	read   []fileStamp // before the files were read
	polled []fileStamp // at the last poll
}

// watchFiles must be called before the files are read. Paths may be empty.
func watchFiles(paths ...string) *fileWatch {
	w := &fileWatch{paths: paths}
	w.read = w.stamps()
	w.polled = w.read
	return w
}

// poll reports whether the files have changed since they were read, and whether they are the same as at the last poll.
func (w *fileWatch) poll() (isChanged, isSteady bool) {
	previous := w.polled
	w.polled = w.stamps()
	return !slices.Equal(w.polled, w.read), slices.Equal(w.polled, previous)
}

func (w *fileWatch) stamps() []fileStamp {
	all := make([]fileStamp, len(w.paths))
	for i, path := range w.paths {
		var st unix.Stat_t
		if path != "" && unix.Stat(path, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG {
			all[i] = fileStamp{inode: st.Ino, size: st.Size, changed: st.Ctim}
		}
	}
	return all
}
