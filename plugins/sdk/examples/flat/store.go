package main

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// store has a file for each object. Its name is the key with + for /. It begins with the MD5 sum, which is the version.
type store struct{ folder string }

// uploadFile has an upload until it is complete.
const uploadFile = ".upload"

func (s store) path(key string) string {
	return filepath.Join(s.folder, strings.ReplaceAll(key, "/", "+"))
}

// change runs one change at a time, also between processes, and makes it durable.
func (s store) change(apply func() error) error {
	folder, err := os.Open(s.folder)
	if err != nil {
		return err
	}
	defer func() { _ = folder.Close() }() // releases the lock
	if err := syscall.Flock(int(folder.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	if err := apply(); err != nil {
		return err
	}
	return folder.Sync()
}

// Put stores a whole object, or nothing.
func (s store) Put(_ context.Context, upload objects.Upload) (objects.Version, error) {
	return objects.Version(hex.EncodeToString(upload.MD5[:])), s.change(func() error {
		current, err := s.describe(upload.Key)
		if err != nil && !errors.Is(err, objects.ErrMissing) {
			return err
		}
		if !upload.If.Holds(current.Version) {
			return objects.ErrConflict
		}
		if err := write(s.path(uploadFile), upload); err != nil {
			return err
		}
		return os.Rename(s.path(uploadFile), s.path(upload.Key))
	})
}

func write(path string, upload objects.Upload) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	sum := md5.New()
	_, err = file.Write(upload.MD5[:])
	if err == nil {
		_, err = io.Copy(io.MultiWriter(file, sum), upload.Body)
	}
	if err == nil && [md5.Size]byte(sum.Sum(nil)) != upload.MD5 {
		err = errors.New("the body has another MD5 sum")
	}
	return errors.Join(err, file.Sync(), file.Close())
}

func (s store) open(key string) (*os.File, objects.Info, error) {
	file, err := os.Open(s.path(key))
	if errors.Is(err, fs.ErrNotExist) {
		err = objects.ErrMissing
	}
	if err != nil {
		return nil, objects.Info{}, err
	}
	var sum [md5.Size]byte
	stat, err := file.Stat()
	if err == nil {
		_, err = io.ReadFull(file, sum[:])
	}
	if err != nil {
		return nil, objects.Info{}, errors.Join(err, file.Close())
	}
	version := objects.Version(hex.EncodeToString(sum[:]))
	return file, objects.Info{Key: key, Size: stat.Size() - md5.Size, Version: version, Modified: stat.ModTime()}, nil
}

func (s store) describe(key string) (objects.Info, error) {
	file, info, err := s.open(key)
	if err != nil {
		return info, err
	}
	return info, file.Close()
}

// Get returns a part of an object.
func (s store) Get(_ context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	file, info, err := s.open(key)
	if err != nil {
		return nil, info, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(file, md5.Size+from, info.BodySize(from, length)), file}, info, nil
}

// List returns objects in the order of their keys.
func (s store) List(_ context.Context, prefix, after string, limit int) (page []objects.Info, _ error) {
	entries, err := os.ReadDir(s.folder)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		key := strings.ReplaceAll(entry.Name(), "+", "/")
		if objects.CheckKey(key) != nil || key <= after || !strings.HasPrefix(key, prefix) {
			continue
		}
		if info, err := s.describe(key); err == nil {
			page = append(page, info)
		} else if !errors.Is(err, objects.ErrMissing) {
			return nil, err
		}
	}
	slices.SortFunc(page, func(a, b objects.Info) int { return strings.Compare(a.Key, b.Key) })
	return page[:min(limit, len(page))], nil
}

// Delete removes an object, if it exists.
func (s store) Delete(_ context.Context, key string) error {
	return s.change(func() error {
		if err := os.Remove(s.path(key)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
}
