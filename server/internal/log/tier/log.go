package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// Identity says which history a topic has in the bucket.
type Identity struct {
	ID         string // the tier id
	Owner      string // under which this cluster changes it
	IsAttached bool
	// IsCopy means that the local log of an attached topic is from a backup. Its batches have other epochs and checksums.
	IsCopy bool
}

// Settings are those of a tiered topic.
type Settings struct {
	Identity
	Retention logdir.Retention // of both tiers together
	Local     logdir.Retention // of the local records that are uploaded
	IsClosed  bool             // the topic accepts only the markers of open transactions, because it changes its owner
}

// Leader is what a Log needs of its partition.
type Leader interface {
	// Confirm returns the leader epoch, unless the leadership has ended.
	Confirm(ctx context.Context) (record.Epoch, error)
	// Decided returns the end of the committed and decided records.
	Decided() record.Offset
	// Aborts describes the local records in [from, end), which must be decided.
	Aborts(from, end record.Offset) (txnstate.Aborts, error)
	// TrimLocal deletes the local records below an offset.
	TrimLocal(ctx context.Context, to record.Offset) error
	// RestartLocal empties the local log if it still has this end. It then begins at start.
	RestartLocal(ctx context.Context, end, start record.Offset) error
	// ReadFailed reports an error of the local log, so that another replica can mend it.
	ReadFailed(err error)
	// RecordsSubjects reports whether records have their own subjects. Otherwise all have the name of the topic.
	RecordsSubjects() bool
	// Wake makes waiting readers look again.
	Wake()
}

// Log joins the uploaded records of a partition with its local log, for one leadership. Only one goroutine may call Step.
// The other methods are safe for concurrent use.
type Log struct {
	bucket   *Bucket
	name     storage.Partition
	identity Identity
	folder   Folder
	files    *logdir.Log
	leader   Leader

	changing *semaphore.Weighted // held while the manifest is read or written
	view     atomic.Pointer[view]
	clock    atomic.Pointer[bucketClock] // nil before the claim
	cold     coldOffsets
	follower atomic.Pointer[diskReport] // of the follower with the tightest disk

	isStuck atomic.Bool
	problem atomic.Pointer[error]      // of the last Step
	damage  atomic.Pointer[readDamage] // the last that a reader has met
	opened  time.Time
	drained atomic.Int64 // when Step has last found no backlog, in nanoseconds after opened

	// Only for Step.
	reloadAt time.Time
	sweeps   sweepState

	listingFailed bool // the last commit of uploads has failed
}

// view is the newest known manifest. It is immutable.
type view struct {
	*Stored
	bytes    int64 // of its objects
	conflict error // why the local log must get no more records, or nil
	isOlder  bool  // the manifest looks new, but the bucket has evicted records
}

// IsNew replaces the method of the manifest. If it returns true, the local log is the whole one.
func (v *view) IsNew() bool { return v.Stored.IsNew() && !v.isOlder }

// Open returns the Log for a leadership. It makes no request.
func (b *Bucket) Open(name storage.Partition, id Identity, files *logdir.Log, leader Leader) *Log {
	return &Log{
		bucket: b, name: name, identity: id, folder: FolderOf(id.ID, name.ID), files: files, leader: leader,
		changing: semaphore.NewWeighted(1), opened: time.Now(), sweeps: sweepState{due: time.Now().Add(b.opt.DeleteDelay)},
	}
}

// Identity returns the argument of Open.
func (l *Log) Identity() Identity { return l.identity }

// Manifest returns the newest known manifest, or nil before it is loaded.
func (l *Log) Manifest() *manifest.Manifest {
	if v := l.view.Load(); v != nil {
		return &v.Manifest
	}
	return nil
}

// Step does the work that is due. It reports whether more is due at once. After an error, the caller pauses. Failures that
// do not stop the uploads are only the Problem.
func (l *Log) Step(ctx context.Context, s *Settings) (more bool, err error) {
	var lesser error
	isFirst := l.view.Load() == nil // readers wait for the end of that step
	err = l.reloadIfDue(ctx)
	mayChange := !isFirst && !l.identity.IsAttached
	if err == nil && mayChange {
		err = l.claim(ctx)
	}
	if err == nil && mayChange {
		lesser = l.expire(ctx, s.Retention)
		more, err = l.uploadBacklog(ctx)
		if err == nil {
			lesser = cmp.Or(lesser, l.evict(ctx, s.Local))
		}
		lesser = cmp.Or(lesser, l.sweepIfDue(ctx)) // also after a failure, because the bucket may be full
	}
	problem := cmp.Or(err, lesser)
	if errors.Is(problem, objects.ErrFull) || errors.Is(lesser, objects.ErrFull) { // a large upload may only see a closed connection
		problem = cmp.Or(l.stepInFullStore(ctx, s), problem)
	}
	l.isStuck.Store(err != nil)
	if ctx.Err() == nil {
		l.noteProblem(problem)
	}
	return more || isFirst, err
}

// IsStuck reports whether the last Step has returned an error.
func (l *Log) IsStuck() bool { return l.isStuck.Load() }

// followPause limits the time after which an attached topic gets the new uploads of its owner.
const followPause = 5 * time.Second

// checksPerDelay is how often within Options.DeleteDelay an idle leader looks at its manifest, and a busy one sweeps.
const checksPerDelay = 6

func (l *Log) reloadIfDue(ctx context.Context) error {
	if l.Problem() == nil && time.Now().Before(l.reloadAt) && !l.bucket.lacksStart(l.folder, l.Manifest()) {
		return nil
	}
	pause := l.bucket.opt.DeleteDelay / checksPerDelay
	if l.identity.IsAttached {
		pause = min(pause, followPause)
	}
	l.reloadAt = time.Now().Add(pause)
	return l.Reload(ctx)
}

func (l *Log) noteProblem(err error) {
	log := l.bucket.opt.Logger
	if err == nil {
		if l.problem.Swap(nil) != nil {
			log.Info("tiering works again", "partition", l.name.Address())
		}
	} else if l.problem.Swap(&err) == nil {
		log.Warn("tiering has failed; will retry", "partition", l.name.Address(), "err", err)
	}
}

// Problem returns what has failed in the last Step.
func (l *Log) Problem() error {
	if err := l.problem.Load(); err != nil {
		return *err
	}
	return nil
}

// Conflict returns why new records could never be uploaded, or nil.
func (l *Log) Conflict() error {
	if v := l.view.Load(); v != nil {
		return v.conflict
	}
	return nil
}

// CheckOwner returns an error if this cluster is only a copy of the log's owner.
func (l *Log) CheckOwner() error {
	if isFrozen := l.bucket.opt.IsFrozen; isFrozen != nil && isFrozen(l.identity.Owner) {
		return errFrozen
	}
	return nil
}

var errFrozen = errors.New("this data directory is a copy, and the original may still write the topic")

var errNotLoaded = errors.New("object storage has not answered yet")

// loaded returns the view, or why there is none.
func (l *Log) loaded() (*view, error) {
	v := l.view.Load()
	switch {
	case v == nil:
		return nil, l.unavailable(cmp.Or(l.Problem(), errNotLoaded))
	case v.Deleted:
		return nil, errcode.Wrap(errcode.StorageUnavailable, manifest.ErrDeleted,
			fmt.Sprintf("the old records of %s cannot be read: %v", l.name.Address(), manifest.ErrDeleted),
			"its owner has deleted it; trunkline doctor says how to save the local records")
	}
	return v, nil
}

// local describes the local log.
func (l *Log) local() *manifest.Local {
	decided := l.leader.Decided()
	segments := l.files.Segments()
	var local manifest.Local
	for i, s := range segments {
		segment := manifest.Segment{Base: s.Base, Next: s.Next, Bytes: s.Bytes, Written: l.bucket.opt.Clock.LateAt(s.Last).UnixMilli()}
		if i < len(segments)-1 && s.Next <= decided {
			local.Closed = append(local.Closed, segment)
		} else {
			local.Pending = append(local.Pending, segment)
		}
	}
	return &local
}

// HasBacklog reports whether a segment waits for its upload. It is cheap enough for each write.
func (l *Log) HasBacklog() bool {
	var uploaded record.Offset
	if v := l.view.Load(); v != nil {
		uploaded = v.End
	}
	_, next := l.files.SegmentOf(uploaded)
	return next <= l.leader.Decided()
}
