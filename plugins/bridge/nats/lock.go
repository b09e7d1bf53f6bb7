package nats

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

const (
	// lockSession is the time after which a silent process loses a lock. It is shorter than ZooKeeper's default session,
	// so that the bridge of a hanging coordinator has stopped before the next coordinator grants the lock.
	lockSession = 4 * time.Second
	// pauseMax is the longest pause of the process after which it certainly still holds its locks.
	pauseMax = lockSession * 3 / 4
	// lockTopic is what the member of a lock's group reads. No topic can match it, so it gets no records.
	// Every user may read below a named inbox.
	lockTopic = "_INBOX.bridge-lock.*"
)

// lockPauses are the pauses between attempts to acquire a lock. The jitter separates processes that joined together.
var lockPauses = backoff.Backoff{Min: 300 * time.Millisecond, Max: 300 * time.Millisecond, Jitter: 0.7}

// errStandby ends a session because another process holds the lock of its flow.
var errStandby = errors.New("another process runs this import or export")

// lock lets one process at a time run a flow. It is a consumer group, and its holder is the only member. A process joins
// only an empty group, and leaves again if another process has joined at the same time.
//
// Only one goroutine at a time may call acquire, await and release.
type lock struct {
	bridge *Bridge
	group  string
	always bool   // also on a server without a cluster, where no other broker can have the bridge
	former string // id of the last membership, which the server may not have ended yet

	client *trunkline.Client // nil while the lock is not held
	cancel context.CancelFunc
	task   sync.WaitGroup
	begin  time.Time    // immutable
	awake  atomic.Int64 // nanoseconds after begin at which the process was last seen running
}

// newLock returns the lock of a flow. Flows with the same identity exclude each other.
func newLock(b *Bridge, always bool, identity ...string) *lock {
	sum := sha256.Sum256([]byte(strings.Join(identity, "\n")))
	return &lock{bridge: b, always: always, group: fmt.Sprintf("bridge-%s-lock-%x", address.Fold(b.config.Name), sum[:4]), begin: time.Now()}
}

// await acquires the lock, and keeps f on standby while another process holds it.
func (l *lock) await(ctx context.Context, f *flow, lost func(error)) error {
	return l.acquire(ctx, func() error { f.standby(); return nil }, lost)
}

// acquire retries until it holds the lock. It calls taken whenever another process holds the lock, and gives up if that
// returns an error. After a success, lost is called if the lock is lost, and the caller must call release.
func (l *lock) acquire(ctx context.Context, taken func() error, lost func(error)) error {
	client, err := l.bridge.dialTrunkline(ctx, trunkline.WithoutRetry()) // the membership must not be renewed unnoticed
	if err != nil {
		return err
	}
	if needed, err := l.isNeeded(ctx, client); err != nil || !needed {
		l.awake.Store(math.MaxInt64) // no pause matters
		return errors.Join(err, client.Close())
	}
	for {
		member, err := l.join(ctx, client)
		if member != nil {
			watching, cancel := context.WithCancel(context.Background())
			l.client, l.cancel, l.former = client, cancel, member.MemberID()
			l.awake.Store(int64(time.Since(l.begin)))
			l.task.Go(func() { l.watch(watching, member, lost) })
			return nil
		}
		if errors.Is(err, errStandby) {
			err = taken()
		}
		if err == nil {
			err = lockPauses.Wait(ctx, 1)
		}
		if err != nil {
			_ = client.Close() // it has published nothing
			return err
		}
	}
}

func (l *lock) isNeeded(ctx context.Context, client *trunkline.Client) (bool, error) {
	if l.always {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	info, err := client.ClusterInfo(ctx)
	return err == nil && info.Level > 0, err
}

// join returns the only member of the group. It returns errStandby if the group has another member, and nothing if
// another process has joined at the same time.
func (l *lock) join(ctx context.Context, client *trunkline.Client) (*trunkline.GroupConsumer, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*callTimeout) // covers a change of the coordinator
	defer cancel()
	hasOthers := func(own string) (bool, error) {
		info, err := client.GroupInfo(ctx, l.group)
		return err == nil && slices.ContainsFunc(info.MemberList, func(m trunkline.GroupMember) bool { return m.ID != own && m.ID != l.former }), err
	}
	taken, err := hasOthers("")
	if errors.Is(err, trunkline.ErrNotFound) {
		err = client.CreateGroup(ctx, l.group, map[string]string{"inactive_threshold": "10m"})
	}
	switch {
	case err != nil && !errors.Is(err, trunkline.ErrExists):
		return nil, err
	case taken:
		return nil, errStandby
	}
	member, err := client.NewGroupConsumer(ctx, l.group, []string{lockTopic}, trunkline.WithSession(lockSession), trunkline.WithManualCommit())
	if err != nil {
		return nil, err
	}
	if taken, err = hasOthers(member.MemberID()); err != nil || taken {
		_ = member.Close() // the membership also ends with its connection
		return nil, err
	}
	return member, nil
}

// watch calls lost when the membership ends or is in doubt, unless ctx ends first.
func (l *lock) watch(ctx context.Context, member *trunkline.GroupConsumer, lost func(error)) {
	for {
		limited, cancel := context.WithTimeout(ctx, pauseMax/10)
		_, err := member.Poll(limited, 1)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			err = l.check()
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			lost(fmt.Errorf("keep the lock of the bridge: %w", err))
			return
		}
		l.awake.Store(int64(time.Since(l.begin)))
	}
}

var errPaused = errors.New("the process was paused, so another process may have continued")

// check returns an error if the process was paused so long that it may have lost the lock without a report.
func (l *lock) check() error {
	if time.Since(l.begin)-time.Duration(l.awake.Load()) > pauseMax {
		return errPaused
	}
	return nil
}

// release gives the lock up, if it is held.
func (l *lock) release() {
	if l.client == nil {
		return
	}
	l.cancel()
	l.task.Wait()
	_ = l.client.Close() // the membership also ends with its connection
	l.client = nil
}
