//go:build unix

package testenv

import (
	"errors"
	"fmt"
	"runtime"
	"syscall"
	"testing"
)

// ReserveAddress returns a loopback address, HOST:PORT, that refuses connections until the test starts a server on it.
//
// A socket that is bound and does not listen holds the port until the test ends. Linux then assigns the port to no other
// listener or connection, not even while the test's server restarts. The server must set SO_REUSEADDR, as Go and Java do.
//
// macOS would not let the server bind such a port, so the socket is closed at once there. That system assigns ports in
// sequence, so the port is rarely assigned again.
func ReserveAddress(t testing.TB) string {
	t.Helper()
	syscall.ForkLock.RLock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatalf("reserve a port: %v", err)
	}
	if runtime.GOOS == "linux" {
		t.Cleanup(func() { _ = syscall.Close(fd) })
	} else {
		defer func() { _ = syscall.Close(fd) }()
	}
	reuseErr := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	bindErr := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	name, nameErr := syscall.Getsockname(fd)
	if err := errors.Join(reuseErr, bindErr, nameErr); err != nil {
		t.Fatalf("reserve a port: %v", err)
	}
	return fmt.Sprintf("127.0.0.1:%d", name.(*syscall.SockaddrInet4).Port)
}
