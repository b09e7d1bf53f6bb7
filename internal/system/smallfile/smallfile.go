// Package smallfile reads the files that a program holds in memory as a whole: configurations, secrets and certificates.
package smallfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
)

// BytesMax is many times the size of a public bundle of CA certificates, and of a configuration with a thousand bridges.
const BytesMax = 4 << 20

// ErrTooLarge is the cause of the error for a file above BytesMax.
var ErrTooLarge = errors.New("the file has more than 4 MiB, which is the limit for configurations, secrets and certificates")

// Read works like os.ReadFile, but stops after BytesMax bytes, also for a pipe or a device.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it was only read
	text, err := io.ReadAll(io.LimitReader(f, BytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(text) > BytesMax {
		return nil, &fs.PathError{Op: "read", Path: path, Err: ErrTooLarge}
	}
	return text, nil
}

// ReadPEM works like Read, but removes all byte order marks. A file that was joined from several can have one before each
// block, and the PEM decoder would skip such a block.
func ReadPEM(path string) ([]byte, error) {
	text, err := Read(path)
	return bytes.ReplaceAll(text, []byte("\ufeff"), nil), err
}
