//go:build linux || darwin

package sys

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func open(t *testing.T, path string, flags int) int {
	t.Helper()
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	return fd
}

func TestCallsSucceedOrReportThatTheyAreUnsupported(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	fd := open(t, path, unix.O_RDWR|unix.O_CREAT)
	closed := func(fd int, err error) error {
		if err != nil {
			return err
		}
		return unix.Close(fd)
	}
	for name, row := range map[string]struct {
		err        error
		isPortable bool
	}{
		"SyncFile":        {SyncFile(fd), true},
		"SyncDir":         {SyncDir(open(t, dir, unix.O_RDONLY)), true},
		"DropCache":       {DropCache(fd, 0), true},
		"Allocate":        {Allocate(fd, 0, 4096), false},
		"Preallocate":     {Preallocate(fd, 0, 8192), false},
		"SetTimes":        {SetTimes(fd, unix.Timespec{Sec: 1}, unix.Timespec{Sec: 1}), false},
		"SealedFile":      {closed(SealedFile("test", 4096)), false},
		"RenameNoReplace": {RenameNoReplace(path, path+".moved"), false},
	} {
		var want error
		if Portable && !row.isPortable {
			want = unix.ENOSYS
		}
		if !errors.Is(row.err, want) {
			t.Errorf("%s: got %v, want %v", name, row.err, want)
		}
	}
}

func TestNewDescriptorsAreWritableAndNotInherited(t *testing.T) {
	for name, create := range map[string]func() (int, error){
		"MemoryFile": func() (int, error) { return MemoryFile(strings.Repeat("long/name", 50)) },
		"Reopen of a deleted file": func() (int, error) {
			path := filepath.Join(t.TempDir(), "file")
			fd := open(t, path, unix.O_RDWR|unix.O_CREAT)
			if err := os.Remove(path); err != nil {
				return -1, err
			}
			return Reopen(fd)
		},
		"SocketPair": func() (int, error) {
			fds, err := SocketPair(MessageSocket)
			if err == nil {
				t.Cleanup(func() { _ = unix.Close(fds[1]) })
			}
			return fds[0], err
		},
	} {
		fd, err := create()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		flags, flagsErr := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		_, writeErr := unix.Write(fd, []byte("x"))
		if err := errors.Join(flagsErr, writeErr, unix.Close(fd)); err != nil || flags&unix.FD_CLOEXEC == 0 {
			t.Errorf("%s: flags %#x, %v", name, flags, err)
		}
	}
}

func TestTryLockByteExcludesAnotherDescriptorFromThatByteOnly(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	if err := TryLockByte(open(t, path, unix.O_RDWR|unix.O_CREAT), 7); err != nil {
		t.Fatal(err)
	}
	if err := TryLockByte(open(t, path, unix.O_RDWR), 7); !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EACCES) {
		t.Errorf("the second lock: %v", err)
	}
	if err := TryLockByte(open(t, path, unix.O_RDWR), 1<<61); err != nil {
		t.Errorf("the lock of another byte: %v", err)
	}
}

func TestMessageSocketKeepsMessagesWithDescriptorsApart(t *testing.T) {
	fds, err := SocketPair(MessageSocket)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = unix.Close(fds[0]), unix.Close(fds[1]) }()
	rights := unix.UnixRights(open(t, os.DevNull, unix.O_RDONLY))
	messages := []string{"first", "second", "third"}
	for _, message := range messages {
		if err := unix.Sendmsg(fds[0], []byte(message), rights, nil, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range messages {
		got, control := make([]byte, 100), make([]byte, 100)
		n, controlBytes, _, _, err := unix.Recvmsg(fds[1], got, control, 0)
		if err != nil || string(got[:n]) != want || controlBytes != len(rights) {
			t.Fatalf("got %q with %d control bytes, want %q with %d; %v", got[:max(n, 0)], controlBytes, want, len(rights), err)
		}
	}
}

func TestSocketPathOfTheLargestSizeIsAccepted(t *testing.T) {
	t.Chdir(t.TempDir())
	listener, err := net.Listen("unix", strings.Repeat("s", SocketPathBytesMax))
	if err != nil {
		t.Fatal(err)
	}
	_ = listener.Close()
}

func TestExecutableNamesTheRunningProgram(t *testing.T) {
	got, err := os.Stat(Executable())
	want, wantErr := os.Stat(os.Args[0])
	if err := errors.Join(err, wantErr); err != nil || !filepath.IsAbs(Executable()) || !os.SameFile(got, want) {
		t.Errorf("got %s, want %s; %v", Executable(), os.Args[0], err)
	}
}

func TestGroupReportsTheExitAndEndsGrandchildren(t *testing.T) {
	for name, row := range map[string]struct {
		script, want string
		kill         bool
	}{
		"the child exits":     {"exit 3", "exit status 3", false},
		"the group is killed": {"wait", "signal: killed", true},
	} {
		t.Run(name, func(t *testing.T) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			output, input, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer output.Close()
			cmd := exec.Command("sh", "-c", "sleep 600 & echo started; "+row.script)
			cmd.Stdout = input
			group, err := StartGroup(cmd)
			if err := errors.Join(err, input.Close(), output.SetDeadline(time.Now().Add(time.Minute))); err != nil {
				t.Fatal(err)
			}
			if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
				t.Error(err)
			}
			if row.kill {
				group.Kill()
			}
			group.AwaitExit()
			if err := group.Reap(); err == nil || err.Error() != row.want {
				t.Errorf("got %v, want %s", err, row.want)
			}
			if _, err := io.ReadAll(output); err != nil {
				t.Errorf("the grandchild still has the pipe: %v", err)
			}
		})
	}
}

func TestStartGroupReportsAMissingProgram(t *testing.T) {
	if _, err := StartGroup(exec.Command(filepath.Join(t.TempDir(), "missing"))); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}
