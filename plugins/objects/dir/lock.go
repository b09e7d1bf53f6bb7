package dir

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

const (
	lockFile = ".lock"
	lockPoll = 2 * time.Millisecond
)

var errLocked = errors.New("another call holds the lock")

// lock waits for the lock of a name. It polls, because a blocking call would not end with ctx.
func (s *Store) lock(ctx context.Context, name string) (unlock func(), _ error) {
	for {
		unlock, err := s.tryLock(name)
		if !errors.Is(err, errLocked) {
			return unlock, err
		}
		if backoff.Sleep(ctx, lockPoll) != nil {
			return nil, fmt.Errorf("%s: %w: %w", name, err, ctx.Err())
		}
	}
}

// tryLock locks one byte for each name, so that a paused process delays only the keys that it is writing.
func (s *Store) tryLock(name string) (unlock func(), _ error) {
	file, err := os.OpenFile(s.path(lockFile), os.O_RDWR|os.O_CREATE, 0o660)
	if err != nil {
		return nil, err
	}
	unlock = func() { _ = file.Close() } // nothing was written
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(name)) // cannot fail
	err = sys.TryLockByte(int(file.Fd()), int64(hash.Sum64()>>2))
	if err == nil {
		return unlock, nil
	}
	unlock()
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return nil, errLocked
	}
	return nil, fmt.Errorf("lock %s: %w", file.Name(), err)
}
