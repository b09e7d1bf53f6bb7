// Package dir is an object store in a directory, which several processes may share. Each object is a plain file whose
// path is its key.
//
// An upload is written to a hidden file, and renamed under the lock of its key. All locks are ranges of one empty file,
// .lock, and end with their process. The first Put of a process removes the uploads of dead ones. Reading needs no
// permission to write.
package dir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/internal/body"
)

// Name is the name of the plugin.
const Name = "dir"

// Store implements objects.Store.
type Store struct {
	root  string
	swept atomic.Bool
}

// New returns a store without touching its directory. It never creates it, because a missing one may be a volume that
// is not mounted.
func New(root string) (*Store, error) {
	if !filepath.IsAbs(root) {
		return nil, fmt.Errorf("the directory %q is not an absolute path", root)
	}
	return &Store{root: root}, nil
}

func (s *Store) path(key string) string { return filepath.Join(s.root, key) }

// checkRoot distinguishes a missing directory from a missing object.
func (s *Store) checkRoot() error {
	info, err := os.Stat(s.root)
	if isAbsent(err) || err == nil && !info.IsDir() {
		return fmt.Errorf("%w: there is no directory %s; create or mount it, or correct tier.url", objects.ErrDenied, s.root)
	}
	return err
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// isFolder reports whether unlink has failed because the file is a directory, for which macOS returns EPERM.
func isFolder(err error, file string) bool {
	if errors.Is(err, syscall.EPERM) {
		info, err := os.Lstat(file)
		return err == nil && info.IsDir()
	}
	return errors.Is(err, syscall.EISDIR)
}

// explain names the cause of an error that has changed nothing.
func (s *Store) explain(err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w: %w; give the server's user access to the directory of tier.url (with systemd, also in ReadWritePaths)", objects.ErrDenied, err)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w: %w", objects.ErrFull, err)
	case isAbsent(err):
		return cmp.Or(s.checkRoot(), err)
	}
	return err
}

// describe derives the version without reading the file. Inodes are reused, so Put gives each file an exact time.
func describe(key string, file fs.FileInfo) objects.Info {
	version := fmt.Sprintf("%x-%x-%x", file.Sys().(*syscall.Stat_t).Ino, file.Size(), file.ModTime().UnixNano())
	return objects.Info{Key: key, Size: file.Size(), Version: objects.Version(version), Modified: file.ModTime()}
}

// open returns the file of an object.
func (s *Store) open(key string) (*os.File, objects.Info, error) {
	file, err := os.Open(s.path(key))
	if isAbsent(err) {
		return nil, objects.Info{}, cmp.Or(s.checkRoot(), objects.ErrMissing)
	}
	if err != nil {
		return nil, objects.Info{}, s.explain(err)
	}
	stat, err := file.Stat()
	if err != nil || stat.IsDir() {
		return nil, objects.Info{}, errors.Join(cmp.Or(err, objects.ErrMissing), file.Close())
	}
	return file, describe(key, stat), nil
}

// writebackTime is the time after which the system has made a name durable by itself.
const writebackTime = time.Minute

// Get implements objects.Store.
func (s *Store) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	if err := cmp.Or(objects.CheckGet(key, from, length), ctx.Err()); err != nil {
		return nil, objects.Info{}, err
	}
	file, info, err := s.open(key)
	if err != nil {
		return nil, info, err
	}
	if from > 0 {
		_, err = file.Seek(min(from, info.Size), io.SeekStart)
	} else if time.Since(info.Modified) < writebackTime {
		err = s.syncFolders(key) // the caller may be checking a Put whose process has died before its sync
	}
	if err != nil {
		return nil, info, errors.Join(err, file.Close())
	}
	return body.NewReadCloser(ctx, file, info.BodySize(from, length)), info, nil
}

// Delete implements objects.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	if err := cmp.Or(objects.CheckKey(key), ctx.Err()); err != nil {
		return err
	}
	unlock, err := s.lock(ctx, key)
	if err != nil {
		return s.explain(err)
	}
	defer unlock()
	if err := syscall.Unlink(s.path(key)); err != nil && !isAbsent(err) && !isFolder(err, s.path(key)) {
		return s.explain(fmt.Errorf("remove %s: %w", s.path(key), err))
	}
	s.removeEmpty(path.Dir(key))
	return s.syncFolders(key)
}

// removeEmpty removes a folder and its parents as far as they are empty.
func (s *Store) removeEmpty(folder string) {
	for ; folder != "."; folder = path.Dir(folder) {
		if err := syscall.Rmdir(s.path(folder)); err != nil && !isAbsent(err) {
			return
		}
	}
}

// syncFolders syncs all folders above a key, because another process may just have created them.
func (s *Store) syncFolders(key string) error {
	for key != "." {
		key = path.Dir(key)
		folder, err := os.Open(s.path(key))
		if err == nil {
			err = errors.Join(folder.Sync(), folder.Close())
		}
		if err != nil && !isAbsent(err) {
			return err
		}
	}
	return nil
}
