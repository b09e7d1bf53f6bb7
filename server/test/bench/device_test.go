package bench

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// deviceBytes returns the bytes that all programs have read from and written to the block device of the temporary
// directory. Both are 0 for a file system without a device of its own.
func deviceBytes(tb testing.TB) (read, written float64) {
	var stat unix.Stat_t
	must(tb, unix.Stat(os.TempDir(), &stat))
	text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	if errors.Is(err, os.ErrNotExist) {
		return 0, 0
	}
	must(tb, err)
	var unused float64
	_, err = fmt.Sscan(string(text), &unused, &unused, &read, &unused, &unused, &unused, &written)
	must(tb, err)
	const sectorBytes = 512
	return read * sectorBytes, written * sectorBytes
}

// measureDisk returns the limit of the disk on which the row's goal depends: MB/s, ms for one sync, or 0.
func (r row) measureDisk(tb testing.TB, length time.Duration) (limit float64) {
	var err error
	switch {
	case r.goal.orBareFile:
		settle(length)
		limit, err = bareSyncs(tb.TempDir(), perSecond(256<<20, length))
	case r.goal.plusSync:
		settle(length)
		limit, err = bareSmallSync(tb.TempDir(), perSecond(500, length))
	}
	if err != nil {
		tb.Fatal(err)
	}
	return limit
}

// bareSmallSync returns the median time in ms to write 256 bytes and sync them. The file does not grow meanwhile.
func bareSmallSync(dir string, count int) (float64, error) {
	file, err := os.CreateTemp(dir, "bare")
	if err != nil {
		return 0, err
	}
	defer func() { _ = file.Close() }()
	piece, took := []byte(strings.Repeat("v", 256)), make([]float64, count)
	for i := 0; i < count && err == nil; i++ {
		_, err = file.Write(piece)
	}
	for i := 0; i < count && err == nil; i++ {
		begin := time.Now()
		if _, err = file.WriteAt(piece, int64(i*len(piece))); err == nil {
			err = unix.Fdatasync(int(file.Fd()))
		}
		took[i] = millisecondsSince(begin)
	}
	return median(took), err
}
