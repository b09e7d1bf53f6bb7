package tiercatalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// The reasons for which a cluster may not act as an owner.
var (
	ErrLost    = errors.New("this cluster has lost its ownership in object storage, as a restored or copied data directory does")
	ErrNoToken = errors.New("object storage lacks the token of this cluster, so tier.url may name a different location than before or than at other brokers")

	// errCopied can end without a takeover, when a broker with its original directory starts.
	errCopied = fmt.Errorf("%w", ErrLost)
	// errUnconfirmed is not ErrLost, because that ends deletions and replaces the owner.
	errUnconfirmed = errors.New("this data directory was moved or copied, and not all brokers have answered whether theirs is the original")
)

// OwnerOptions configure an Owner.
type OwnerOptions struct {
	Bucket      *tier.Bucket
	Metadata    func(ctx context.Context) (metadata.Store, error)
	DeleteDelay time.Duration
	Cluster     func() string // returns the id of this cluster
	// SaveCopies returns nil when the copies of the metadata have all changes.
	SaveCopies func(ctx context.Context) error
	// CheckBrokers returns an error if another broker cannot read the token of an owner.
	CheckBrokers func(ctx context.Context, owner string) error
	Directory    Directory
	// Origins returns the origins of the other brokers' directories, and whether all have answered.
	Origins func(ctx context.Context) (_ []datadir.Origin, isComplete bool)
	Logger  *slog.Logger
}

// Owner decides whether this cluster may change the bucket. It is safe for concurrent use.
type Owner struct {
	opt      OwnerOptions
	stored   atomic.Pointer[catalog.TierOwner] // as it was read last
	checking *semaphore.Weighted               // held during check, so that partitions share its result
	checks   atomic.Int64                      // counts those that have begun
	last     atomic.Pointer[verdict]
}

// verdict is the result of a comparison of the bucket with the metadata.
type verdict struct {
	owner  string
	number int64
	began  time.Time
	token  token
	err    error
}

// token is the object of an owner.
type token struct {
	Value   string    `json:"token"`
	Changed time.Time `json:"changed"` // by the clock of a broker
	info    objects.Info
}

const (
	changesPerDelay = 6
	verdictAgeMax   = time.Minute
	metadataTime    = 5 * time.Second
)

// NewOwner makes no request.
func NewOwner(o OwnerOptions) *Owner {
	w := &Owner{opt: o, checking: semaphore.NewWeighted(1)}
	w.stored.Store(&catalog.TierOwner{})
	w.last.Store(&verdict{})
	return w
}

// Period returns the time between two changes of the token.
func (w *Owner) Period() time.Duration { return w.opt.DeleteDelay / changesPerDelay }

func (w *Owner) readToken(ctx context.Context, owner string) (token, error) {
	text, info, err := w.opt.Bucket.Read(ctx, tier.TokenKey(owner))
	if errors.Is(err, objects.ErrMissing) {
		err = fmt.Errorf("%w (%s)", ErrNoToken, tier.TokenKey(owner))
	}
	t := token{info: info}
	_ = json.Unmarshal(text, &t) // a damaged token is an unknown one
	return t, err
}

func (w *Owner) writeToken(ctx context.Context, owner, value string, replaced objects.Version) (objects.Version, error) {
	text, _ := json.Marshal(token{Value: value, Changed: time.Now().UTC()}) // a text and the present time: this cannot fail
	return w.opt.Bucket.Write(ctx, tier.TokenKey(owner), text, objects.Condition{Absent: replaced == "", Version: replaced})
}

// CheckVisible returns an error unless this broker can read the token of an owner.
func (w *Owner) CheckVisible(ctx context.Context, owner string) error {
	_, err := w.readToken(ctx, owner)
	return err
}

func (w *Owner) withMetadata(ctx context.Context, call func(context.Context, metadata.Store) error) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTime)
	defer cancel()
	store, err := w.opt.Metadata(ctx)
	if err != nil {
		return err
	}
	return call(ctx, store)
}

// Load reads the owner from the metadata, and keeps it for the time in which they are away.
func (w *Owner) Load(ctx context.Context) (stored catalog.TierOwner, err error) {
	err = w.withMetadata(ctx, func(ctx context.Context, s metadata.Store) (err error) {
		stored, err = catalog.ReadTierOwner(ctx, s)
		return err
	})
	if err == nil {
		w.stored.Store(&stored)
	}
	return stored, err
}

// ID returns the owner that Load has read last, or "".
func (w *Owner) ID() string { return w.stored.Load().ID }

// Owns implements tier.Options.Owns.
func (w *Owner) Owns(ctx context.Context, owner string, fresh bool) error {
	if fresh {
		_, err := w.freshToken(ctx, owner)
		return err
	}
	v := w.last.Load()
	isCertain := v.err == nil || errors.Is(v.err, ErrLost) && !errors.Is(v.err, errCopied)
	if v.owner == owner && isCertain && time.Since(v.began) < min(w.Period(), verdictAgeMax) {
		return v.err
	}
	_, err := w.check(ctx, owner)
	return err
}

// IsFrozen implements tier.Options.IsFrozen. The takeover of one topic leaves the others with the former owner.
func (w *Owner) IsFrozen(owner string) bool {
	present := w.ID()
	return w.opt.Directory.Origin() == datadir.Copied || present != "" && present != owner
}

// freshToken precedes a deletion. Copies of the cluster that are older than the delay do not know this token, unless the
// bucket has been full since.
func (w *Owner) freshToken(ctx context.Context, owner string) (token, error) {
	t, err := w.check(ctx, owner)
	if err == nil && time.Since(t.Changed) > w.opt.DeleteDelay && !w.isBlocked(ctx, t) {
		err = fmt.Errorf("nothing is deleted from object storage, because the cluster's token has not changed since %s", t.Changed.Format(time.RFC3339))
	}
	return t, err
}

// isBlocked reports whether a token is overdue because the bucket is full. Deletions must not wait for the next one then.
func (w *Owner) isBlocked(ctx context.Context, t token) bool {
	return time.Since(t.Changed) > 2*w.Period() && w.opt.Bucket.IsFull(ctx)
}

// check returns the result of a comparison that has begun after the call.
func (w *Owner) check(ctx context.Context, owner string) (token, error) {
	if w.stored.Load().ID != owner {
		stored, err := w.Load(ctx)
		if err != nil {
			return token{}, err
		}
		if stored.ID != owner {
			return token{}, ErrLost
		}
	}
	earlier := w.checks.Load()
	if err := w.checking.Acquire(ctx, 1); err != nil {
		return token{}, err
	}
	defer w.checking.Release(1)
	if v := w.last.Load(); v.owner == owner && v.number > earlier {
		return v.token, v.err
	}
	v := &verdict{owner: owner, number: w.checks.Add(1), began: time.Now()}
	v.token, v.err = w.compare(ctx, owner)
	if v.err == nil {
		v.err = w.checkDirectory(ctx)
	}
	if ctx.Err() == nil {
		w.last.Store(v)
	}
	return v.token, v.err
}

// compare counts a token as unknown only if the bucket has had it before and after a read of the metadata.
func (w *Owner) compare(ctx context.Context, owner string) (token, error) {
	stored := *w.stored.Load()
	var before token
	for {
		t, err := w.readToken(ctx, owner)
		if err != nil || slices.Contains(stored.Tokens[:], t.Value) {
			return t, err
		}
		if t.info.Version == before.info.Version {
			return t, ErrLost
		}
		before = t
		stored, err = w.Load(ctx)
		if err != nil {
			return t, err
		}
	}
}

// checkDirectory refuses a copy of the cluster that still has the current token. A copied directory that works together with
// an original directory was only moved, and becomes an original.
func (w *Owner) checkDirectory(ctx context.Context) error {
	own := w.opt.Directory.Origin()
	if own == datadir.Original {
		return nil
	}
	others, isComplete := w.opt.Origins(ctx)
	hasCopy := own == datadir.Copied || slices.Contains(others, datadir.Copied)
	switch {
	case slices.Contains(others, datadir.Original), !hasCopy && isComplete:
		w.markOriginal()
	case hasCopy && isComplete:
		return errCopied
	case hasCopy:
		return errUnconfirmed
	}
	return nil
}

// markOriginal does not fail, because a full disk needs its uploads and evictions.
func (w *Owner) markOriginal() {
	if err := w.opt.Directory.MarkOriginal(); err != nil {
		w.opt.Logger.Warn("the data directory is not marked as the owner of its tiered topics; will retry at the next start", "err", err)
	}
}

var errConcurrent = errors.New("another broker changes the token at the same time")

// ChangeToken replaces the token of the present owner, if there is one.
func (w *Owner) ChangeToken(ctx context.Context) error {
	stored, err := w.Load(ctx)
	if err != nil || stored.ID == "" {
		return err
	}
	t, err := w.check(ctx, stored.ID)
	if err != nil {
		return err
	}
	version := t.info.Version
	switch t.Value {
	case stored.Tokens[1]:
	case stored.Tokens[0]: // an earlier write can still arrive, so its token must stay known
		version, err = w.publish(ctx, stored, version)
	default:
		err = errConcurrent
	}
	if err != nil {
		return err
	}
	stored.Tokens = [2]string{stored.Tokens[1], datadir.RandomID()}
	if err := w.withMetadata(ctx, stored.Write); err != nil {
		return fmt.Errorf("store the next token: %w", err)
	}
	w.stored.Store(&stored)
	_, err = w.publish(ctx, stored, version)
	return err
}

// publish writes the newer token to the bucket, once a recovery of the metadata would have it.
func (w *Owner) publish(ctx context.Context, stored catalog.TierOwner, replaced objects.Version) (objects.Version, error) {
	if err := w.opt.SaveCopies(ctx); err != nil {
		return "", fmt.Errorf("save the next token in the copies of the metadata: %w", err)
	}
	return w.writeToken(ctx, stored.ID, stored.Tokens[1], replaced)
}

// Ensure returns an owner under which all brokers can change the bucket. It replaces a lost one. A missing token can be an
// error of the configuration, so its owner stays if isNeeded returns true.
func (w *Owner) Ensure(ctx context.Context, isNeeded func(owner string) bool) (string, error) {
	for {
		stored, err := w.Load(ctx)
		if err != nil {
			return "", err
		}
		if stored.ID != "" {
			switch _, err := w.check(ctx, stored.ID); {
			case err == nil:
				return stored.ID, w.opt.CheckBrokers(ctx, stored.ID)
			case errors.Is(err, ErrLost), errors.Is(err, ErrNoToken) && !isNeeded(stored.ID):
			default:
				return "", err
			}
		}
		owner, err := w.create(ctx, stored.Version)
		if !isConflict(err) { // otherwise another broker was faster
			return owner, err
		}
	}
}

func (w *Owner) create(ctx context.Context, replaced metadata.Version) (string, error) {
	first := datadir.RandomID()
	next := catalog.TierOwner{ID: datadir.RandomID(), Tokens: [2]string{first, first}, Version: replaced}
	if _, err := w.writeToken(ctx, next.ID, first, ""); err != nil {
		return "", err
	}
	err := w.opt.CheckBrokers(ctx, next.ID)
	if err == nil {
		err = w.withMetadata(ctx, next.Write)
		if err == nil { // the original cluster does not know this owner
			w.markOriginal()
		}
		if !isConflict(err) {
			return next.ID, err
		}
	}
	_ = w.opt.Bucket.Delete(ctx, tier.TokenKey(next.ID)) // an unused token does no harm
	return "", err
}

func isConflict(err error) bool {
	_, is := errors.AsType[*metadata.ConflictError](err)
	return is
}
