package main

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// punchHole frees the space of the first bytes of a file, if the file system can do that.
func punchHole(f *os.File, bytes int64) error {
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, bytes)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	return err
}
