package dir

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/internal/body"
)

// uploadPrefix begins the names of incomplete uploads. The writer of one holds the lock of its name.
const uploadPrefix = ".trunkline-upload-"

// Put implements objects.Store.
func (s *Store) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	if err := cmp.Or(upload.Check(), ctx.Err()); err != nil {
		return "", err
	}
	name := uploadPrefix + rand.Text()
	unlock, err := s.lock(ctx, name)
	if err != nil {
		return "", s.explain(err)
	}
	defer unlock()
	if !s.swept.Swap(true) {
		s.sweep()
	}
	version, err := s.write(ctx, name, upload)
	err = s.explain(err)
	if err == nil {
		err = s.commit(ctx, name, upload)
	}
	if err != nil {
		_ = os.Remove(s.path(name)) // otherwise the next sweep does
		return "", err
	}
	return version, s.syncFolders(upload.Key)
}

// sweep removes the uploads of dead processes. A failure only leaves them to the next process.
func (s *Store) sweep() {
	entries, _ := os.ReadDir(s.root)
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), uploadPrefix) {
			continue
		}
		if unlock, err := s.tryLock(entry.Name()); err == nil {
			_ = os.Remove(s.path(entry.Name()))
			unlock()
		}
	}
}

// write stores the body durably in a new file.
func (s *Store) write(ctx context.Context, name string, upload objects.Upload) (_ objects.Version, err error) {
	file, err := os.OpenFile(s.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o660)
	if err != nil {
		return "", err
	}
	defer func() { err = cmp.Or(err, file.Close()) }()
	sum := md5.New()
	if _, err := body.NewReader(ctx, upload.Body, upload.Size).WriteTo(io.MultiWriter(sum, file)); err != nil {
		return "", err
	}
	if [md5.Size]byte(sum.Sum(nil)) != upload.MD5 {
		return "", errors.New("the body has another MD5 sum")
	}
	now := time.Now() // the kernel's own times advance only every few milliseconds
	if err := cmp.Or(os.Chtimes(file.Name(), now, now), file.Sync()); err != nil {
		return "", err
	}
	stat, err := file.Stat()
	if err != nil {
		return "", err
	}
	if stat.ModTime().Sub(now).Abs() > time.Microsecond {
		return "", fmt.Errorf("%w: the file system of %s keeps no exact times of files; choose another one for tier.url", objects.ErrUnconditional, s.root)
	}
	return describe(upload.Key, stat).Version, nil
}

// renameAttempts bounds the races against other calls, which remove a new folder while it is empty.
const renameAttempts = 1000

// commit makes a written file the object, if the condition holds.
func (s *Store) commit(ctx context.Context, name string, upload objects.Upload) error {
	unlock, err := s.lock(ctx, upload.Key)
	if err != nil {
		return s.explain(err)
	}
	defer unlock()
	file, current, err := s.open(upload.Key) // unlike stat, open makes NFS renew its cached attributes
	if err == nil {
		err = file.Close()
	}
	if err != nil && !errors.Is(err, objects.ErrMissing) {
		return err
	}
	if !upload.If.Holds(current.Version) {
		return objects.ErrConflict
	}
	folder := path.Dir(upload.Key)
	for range renameAttempts {
		err = s.makeFolder(folder)
		if err == nil {
			err = os.Rename(s.path(name), s.path(upload.Key))
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err != nil {
		s.removeEmpty(folder)
	}
	return s.explain(err)
}

// makeFolder creates a folder with its parents, but not the root.
func (s *Store) makeFolder(folder string) error {
	if folder == "." {
		return nil
	}
	if err := s.makeFolder(path.Dir(folder)); err != nil {
		return err
	}
	if err := os.Mkdir(s.path(folder), 0o770); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}
