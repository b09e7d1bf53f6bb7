package s3

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// unsentBytesMax does not limit the bytes in flight, so it costs no throughput.
const unsentBytesMax = 256 << 10

// limitUnsent keeps the kernel from queueing megabytes of an upload. The server sees progress only while the body is read.
func limitUnsent(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytesMax) // uploads also work without it
	})
}
