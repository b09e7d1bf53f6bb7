package host

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

const (
	// runDirBytesMax leaves room for a plugin's directory and its socket.
	runDirBytesMax = sys.SocketPathBytesMax - 57
	// runDirRoom is enough for the directories and sockets of all plugins.
	runDirRoom = 1 << 20
)

// MakeRunDir creates the private directory for the sockets of a server's plugins. It removes sockets that a killed
// server has left. The directory is "run" in the data directory, so that no files are left elsewhere. If that path is
// too long for a socket, or the disk is full, MakeRunDir uses a directory for temporary files instead. The name there
// is derived from the data directory. No other server uses this name, because the data directory is locked.
func MakeRunDir(data string) (string, error) {
	h := fnv.New64a()
	_, _ = h.Write([]byte(data)) // never fails
	name := fmt.Sprintf("trunkline-%x", h.Sum64())
	places := []string{filepath.Join(data, "run"), filepath.Join(os.TempDir(), name), filepath.Join("/tmp", name), filepath.Join("/dev/shm", name)}
	short := slices.DeleteFunc(slices.Clone(places), func(dir string) bool { return len(dir) > runDirBytesMax })
	dir := places[0]
	if i := slices.IndexFunc(short, func(dir string) bool { return hasRoom(filepath.Dir(dir)) }); i >= 0 {
		dir = short[i]
	} else if len(short) > 0 {
		dir = short[0]
	}
	if dir == places[0] {
		makePrivate(dir)
	}
	if dir != places[0] && !isOwnDir(dir) { // every user can create names in a directory for temporary files
		return os.MkdirTemp(filepath.Dir(dir), "trunkline-")
	}
	if err := RemoveRunDir(dir); err != nil {
		return "", err
	}
	err := os.Mkdir(dir, 0o700)
	switch {
	case errors.Is(err, fs.ErrExist) && dir != places[0] && !isOwnDir(dir): // created by another user in the meantime
		return os.MkdirTemp(filepath.Dir(dir), "trunkline-")
	case err != nil && !errors.Is(err, fs.ErrExist):
		return "", err
	}
	return dir, os.Chmod(dir, 0o700)
}

// hasRoom reports whether new directories fit into the file system of dir.
func hasRoom(dir string) bool {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return err == nil && int64(st.Bavail)*int64(st.Bsize) >= runDirRoom
}

// RemoveRunDir removes the plugins' sockets below dir, and dir itself if it is then empty.
func RemoveRunDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if kind, _, ok := strings.Cut(e.Name(), "-"); ok && e.IsDir() &&
			slices.Contains([]string{"storage", "partitioner", "metadata", "bridge", "objects", "auth"}, kind) {
			if err := removeSockets(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return removeEmpty(dir)
}

// makePrivate resets the mode of a directory of this user. Kubernetes, for one, adds rights to a whole volume.
func makePrivate(dir string) {
	var st unix.Stat_t
	if unix.Lstat(dir, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR && int(st.Uid) == os.Geteuid() {
		_ = os.Chmod(dir, 0o700) // the next use reports a wrong mode
	}
}

// removeSockets removes the sockets below dir, and the directories that are then empty.
func removeSockets(dir string) error {
	makePrivate(dir)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case e.IsDir(): // go-plugin makes one for each process
			err = removeSockets(path)
		case e.Type()&fs.ModeSocket != 0:
			err = os.Remove(path)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return removeEmpty(dir)
}

// removeEmpty removes a directory that is empty and leaves any other.
func removeEmpty(dir string) error {
	err := os.Remove(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTEMPTY) || errors.Is(err, syscall.EEXIST) {
		return nil
	}
	return err
}

// isOwnDir reports whether path does not exist or is a private directory of this user.
func isOwnDir(path string) bool {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return true
	}
	if err != nil || !info.IsDir() || info.Mode().Perm() != 0o700 {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Geteuid()
}
