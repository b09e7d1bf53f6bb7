package foldcase

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"github.com/hanwen/go-fuse/v2/fuse/nodefs"
	"github.com/hanwen/go-fuse/v2/fuse/pathfs"
	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// serveEnv names the directory in which the test's program serves the file system, instead of running tests.
const serveEnv = "TRUNKLINE_TEST_FOLDCASE"

func TestMain(m *testing.M) {
	dir := os.Getenv(serveEnv)
	if dir == "" {
		os.Exit(harness.Main(m))
	}
	if err := serve(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// mount returns an empty directory that ignores and preserves case. The FUSE server is a process of its own, because a
// killed process that waits for its own FUSE server would never end.
func mount(t *testing.T) string {
	testenv.Root(t)
	if _, err := os.Stat("/dev/fuse"); err != nil {
		harness.Missing(t, "%v", err)
	}
	dir := t.TempDir()
	self, err := os.Executable()
	must(t, err)
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), serveEnv+"="+dir)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not prevent the unmounting
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() {
		must(t, in.Close())
		must(t, cmd.Wait())
	})
	root, err := bufio.NewReader(out).ReadString('\n')
	must(t, err)
	return strings.TrimSpace(root)
}

// serve mounts the file system below dir and prints its root. It unmounts it when standard input ends.
func serve(dir string) error {
	files, root := filepath.Join(dir, "files"), filepath.Join(dir, "mount")
	for _, path := range []string{files, root} {
		if err := os.Mkdir(path, 0o700); err != nil {
			return err
		}
	}
	nodes := pathfs.NewPathNodeFs(folding{pathfs.NewLoopbackFileSystem(files), files}, nil)
	uncached := nodefs.NewFileSystemConnector(nodes.Root(), &nodefs.Options{})
	server, err := fuse.NewServer(uncached.RawFS(), root, &fuse.MountOptions{DirectMountStrict: true, DisableXAttrs: true})
	if err != nil {
		return err
	}
	go server.Serve()
	if err := server.WaitMount(); err != nil {
		return err
	}
	fmt.Println(root)
	_, _ = io.Copy(io.Discard, os.Stdin)
	return unix.Unmount(root, unix.MNT_DETACH)
}

// folding is a loopback file system that finds a file under every spelling of its name.
type folding struct {
	pathfs.FileSystem
	files string // the directory behind it
}

// spelled replaces each existing element of a path by its spelling on disk.
func (f folding) spelled(path string) (found string) {
	for name := range strings.SplitSeq(path, "/") {
		if _, err := os.Lstat(filepath.Join(f.files, found, name)); err != nil {
			entries, _ := os.ReadDir(filepath.Join(f.files, found)) // the operation reports the error
			for _, e := range entries {
				if strings.EqualFold(e.Name(), name) {
					name = e.Name()
				}
			}
		}
		found = filepath.Join(found, name)
	}
	return found
}

func (f folding) GetAttr(path string, c *fuse.Context) (*fuse.Attr, fuse.Status) {
	return f.FileSystem.GetAttr(f.spelled(path), c)
}

func (f folding) Access(path string, mode uint32, c *fuse.Context) fuse.Status {
	return f.FileSystem.Access(f.spelled(path), mode, c)
}

func (f folding) Chmod(path string, mode uint32, c *fuse.Context) fuse.Status {
	return f.FileSystem.Chmod(f.spelled(path), mode, c)
}

func (f folding) Truncate(path string, size uint64, c *fuse.Context) fuse.Status {
	return f.FileSystem.Truncate(f.spelled(path), size, c)
}

func (f folding) Utimens(path string, accessed, modified *time.Time, c *fuse.Context) fuse.Status {
	return f.FileSystem.Utimens(f.spelled(path), accessed, modified, c)
}

func (f folding) Mkdir(path string, mode uint32, c *fuse.Context) fuse.Status {
	return f.FileSystem.Mkdir(f.spelled(path), mode, c)
}

func (f folding) Mknod(path string, mode, device uint32, c *fuse.Context) fuse.Status {
	return f.FileSystem.Mknod(f.spelled(path), mode, device, c)
}

func (f folding) Rmdir(path string, c *fuse.Context) fuse.Status {
	return f.FileSystem.Rmdir(f.spelled(path), c)
}

func (f folding) Unlink(path string, c *fuse.Context) fuse.Status {
	return f.FileSystem.Unlink(f.spelled(path), c)
}

func (f folding) Open(path string, flags uint32, c *fuse.Context) (nodefs.File, fuse.Status) {
	return f.FileSystem.Open(f.spelled(path), flags, c)
}

func (f folding) Create(path string, flags, mode uint32, c *fuse.Context) (nodefs.File, fuse.Status) {
	return f.FileSystem.Create(f.spelled(path), flags, mode, c)
}

func (f folding) OpenDir(path string, c *fuse.Context) ([]fuse.DirEntry, fuse.Status) {
	return f.FileSystem.OpenDir(f.spelled(path), c)
}

func (f folding) Rename(from, to string, c *fuse.Context) fuse.Status {
	return f.FileSystem.Rename(f.spelled(from), f.spelled(to), c)
}
