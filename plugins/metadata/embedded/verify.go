package embedded

import (
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"runtime/debug"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// damaged returns the error for a file that cannot be read.
func damaged(cause any) error {
	return fmt.Errorf("%w: it is cut or damaged (%v); restore it from a backup", ErrFormat, cause)
}

// openFile opens a database and reads all of it once. bbolt maps the file into memory and trusts it, so damage shows as a
// fault or a panic. It must show here, where the error can name the file.
func openFile(path string, noSync bool) (db *bbolt.DB, err error) {
	var file *os.File
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = damaged(cause)
		}
		switch {
		case err != nil && db != nil:
			db, err = nil, errors.Join(err, db.Close())
		case err != nil && file != nil:
			_ = file.Close() // bbolt has closed it, unless it has panicked
		}
	}()
	db, err = bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout: lockTimeout, FreelistType: bbolt.FreelistMapType, NoSync: noSync, NoGrowSync: noSync,
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			file, err = os.OpenFile(name, flag, mode)
			return file, err
		},
	})
	var system interface{ Timeout() bool } // an error of the operating system
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, ErrLocked
	case errors.As(err, &system):
		return nil, err
	case err != nil:
		return nil, damaged(err)
	}
	info, err := file.Stat()
	if err != nil {
		return db, err
	}
	return db, db.View(func(tx *bbolt.Tx) error {
		if tx.Size() > info.Size() {
			return damaged(fmt.Sprintf("%d of %d bytes", info.Size(), tx.Size()))
		}
		return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
			return b.ForEach(func(key, value []byte) error {
				crc32.Update(crc32.ChecksumIEEE(key), crc32.IEEETable, value) // only to touch each byte
				return nil
			})
		})
	})
}
