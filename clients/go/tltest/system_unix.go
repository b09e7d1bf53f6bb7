//go:build linux || darwin

package tltest

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

const supported = true

// setProcessGroup makes a command start in the process group with an ID, or in a new group if the ID is 0.
func setProcessGroup(cmd *exec.Cmd, id int) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: id}
}

// lockFile waits for an exclusive lock, which lasts until the file is closed or the process exits.
func lockFile(file *os.File) error {
	for {
		if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

// reservePort returns a free port of 127.0.0.1.
//
// On Linux, a socket that is bound and does not listen holds the port until the reservation is closed. The kernel then
// assigns the port to no other socket, even while the broker is stopped, but the broker can listen on it. On macOS, such
// a socket would block the broker, so the port is not held.
func reservePort() (port int, reservation io.Closer, _ error) {
	syscall.ForkLock.RLock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return 0, nil, err
	}
	socket := os.NewFile(uintptr(fd), "reserved port")
	reuseErr := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	bindErr := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	name, nameErr := syscall.Getsockname(fd)
	if err := errors.Join(reuseErr, bindErr, nameErr); err != nil {
		return 0, nil, errors.Join(err, socket.Close())
	}
	if runtime.GOOS != "linux" {
		_ = socket.Close() // closing it again has no effect
	}
	return name.(*syscall.SockaddrInet4).Port, socket, nil
}
