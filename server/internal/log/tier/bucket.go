package tier

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Options configure a Bucket.
type Options struct {
	Store       objects.Store   // nil: none is configured, and all requests fail
	Budget      *budget.Budget  // counts the cache, and limits it to a quarter; may be nil
	Clock       *ageclock.Clock // for retention; may be nil
	DeleteDelay time.Duration   // how long expired objects stay
	// Owns returns an error unless this cluster may change the bucket as an owner. If fresh is false, a recent answer is
	// enough.
	Owns func(ctx context.Context, owner string, fresh bool) error
	// IsFrozen reports, without a request, whether this cluster is known to be only a copy of an owner. It may be nil.
	IsFrozen func(owner string) bool
	// CheckAttached returns an error if an attached topic may not serve newly uploaded records yet. It may be nil.
	CheckAttached func(ctx context.Context, topicID string) error
	// KeepAll reports whether retention is paused.
	KeepAll func() bool
	Starts  Starts // nil: trims fail in a full store
	// Disk describes the disk with the logs. A size of 0 means unknown.
	Disk   func() (free, size int64)
	Logger *slog.Logger
}

// Bucket is a broker's access to the object store. It is safe for concurrent use.
type Bucket struct {
	opt      Options
	cache    *cache
	retries  retrier
	rebuilds *semaphore.Weighted // of indexes; each can need as much memory as its object
	uploads  *semaphore.Weighted
	requests *semaphore.Weighted // all except the uploads of objects and the downloads of download.go
}

const (
	uploadsMax  = 4
	requestsMax = 32

	// queueTime limits the wait for one of requestsMax.
	queueTime = 15 * time.Second
)

// ErrNoStore is the result of all requests without Options.Store.
var ErrNoStore = errors.New("this broker has no tier.url")

// NewBucket returns a Bucket. It makes no request.
func NewBucket(o Options) *Bucket {
	if o.Starts == nil {
		o.Starts = noStarts{}
	}
	return &Bucket{
		opt:      o,
		cache:    newCache(o.Budget),
		rebuilds: semaphore.NewWeighted(1),
		uploads:  semaphore.NewWeighted(uploadsMax),
		requests: semaphore.NewWeighted(requestsMax),
	}
}

// Close ends the downloads.
func (b *Bucket) Close() { b.cache.close() }

// CachedBytes returns the memory that cold reads use.
func (b *Bucket) CachedBytes() int64 { return b.cache.size() }

// request makes a small request, with retries.
func (b *Bucket) request(ctx context.Context, try attempt) error {
	if b.opt.Store == nil {
		return ErrNoStore
	}
	queued, cancel := context.WithTimeoutCause(ctx, queueTime, errSlow)
	defer cancel()
	if b.requests.Acquire(queued, 1) != nil {
		return context.Cause(queued)
	}
	defer b.requests.Release(1)
	return b.retries.run(ctx, try)
}

// Read returns a small object.
func (b *Bucket) Read(ctx context.Context, key string) ([]byte, objects.Info, error) {
	return b.readRange(ctx, key, 0, objects.ToEnd)
}

func (b *Bucket) readRange(ctx context.Context, key string, from, length int64) (content []byte, info objects.Info, err error) {
	err = b.request(ctx, func(ctx context.Context, watch progressWatch) error {
		body, found, err := b.opt.Store.Get(ctx, key, from, length)
		if err != nil {
			return err
		}
		defer body.Close()
		info = found
		content, err = io.ReadAll(io.LimitReader(watch.receiving(body), manifest.BytesMax))
		return err
	})
	if err != nil {
		return nil, info, fmt.Errorf("read %s from object storage: %w", key, err)
	}
	return content, info, nil
}

// Write stores a small object. After objects.ErrConflict, an earlier attempt may have been stored and then replaced.
func (b *Bucket) Write(ctx context.Context, key string, content []byte, c objects.Condition) (version objects.Version, err error) {
	attempts := 0
	err = b.request(ctx, func(ctx context.Context, watch progressWatch) (err error) {
		attempts++
		upload := objects.NewUpload(key, content, c)
		upload.Body = watch.sending(upload.Body)
		version, err = b.opt.Store.Put(ctx, upload)
		return err
	})
	if attempts > 1 && errors.Is(err, objects.ErrConflict) {
		version, err = b.versionWith(ctx, key, content)
	}
	if err != nil {
		return "", fmt.Errorf("write %s to object storage: %w", key, err)
	}
	return version, nil
}

// versionWith recognises a write that has conflicted with its own earlier attempt. It returns objects.ErrConflict unless an
// object has this content.
func (b *Bucket) versionWith(ctx context.Context, key string, content []byte) (objects.Version, error) {
	stored, info, err := b.Read(ctx, key)
	if errors.Is(err, objects.ErrMissing) || err == nil && !bytes.Equal(stored, content) {
		return "", objects.ErrConflict
	}
	return info.Version, err
}

// ListPage works like objects.Store.List.
func (b *Bucket) ListPage(ctx context.Context, prefix, after string, limit int) (page []objects.Info, err error) {
	err = b.request(ctx, func(ctx context.Context, _ progressWatch) (err error) {
		page, err = b.opt.Store.List(ctx, prefix, after, limit)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list %s* in object storage: %w", prefix, err)
	}
	return page, nil
}

// List returns all objects with a prefix.
func (b *Bucket) List(ctx context.Context, prefix string) ([]objects.Info, error) {
	return b.listAfter(ctx, prefix, "")
}

func (b *Bucket) listAfter(ctx context.Context, prefix, after string) (all []objects.Info, _ error) {
	for ; ; after = all[len(all)-1].Key {
		page, err := b.ListPage(ctx, prefix, after, objects.ListMax)
		if err != nil {
			return nil, err
		}
		all = append(all, page...)
		if len(page) < objects.ListMax {
			return all, nil
		}
	}
}

// Delete deletes an object.
func (b *Bucket) Delete(ctx context.Context, key string) error {
	err := b.request(ctx, func(ctx context.Context, _ progressWatch) error { return b.opt.Store.Delete(ctx, key) })
	if err != nil {
		return fmt.Errorf("delete %s from object storage: %w", key, err)
	}
	return nil
}

// TokenKey returns the key of an owner's token.
func TokenKey(owner string) string { return "clusters/" + owner }

// Folder is the prefix of the keys of one partition.
type Folder string

// FolderOf returns the folder of a partition.
func FolderOf(tierID string, id partition.ID) Folder {
	return Folder(fmt.Sprintf("%s/%d/", tierID, id))
}

// Key returns the key of an object in the folder.
func (f Folder) Key(name string) string { return string(f) + name }

func (f Folder) name(object objects.Info) string { return strings.TrimPrefix(object.Key, string(f)) }

// ManifestKey returns the key of the manifest.
func (f Folder) ManifestKey() string { return f.Key("manifest") }

// Stored is a manifest as the bucket has it. It is immutable.
type Stored struct {
	manifest.Manifest
	Version  objects.Version
	Modified time.Time // by the bucket's clock; zero in a result of WriteManifest
	// IsAmended is true if the start is from Options.Starts, and the bucket still has an earlier one.
	IsAmended bool
}

// ReadManifest reads the manifest of a partition.
func (b *Bucket) ReadManifest(ctx context.Context, f Folder) (*Stored, error) {
	content, info, err := b.Read(ctx, f.ManifestKey())
	if err != nil {
		return nil, err
	}
	m, err := manifest.Decode(content)
	if err != nil {
		return nil, fmt.Errorf("read %s from object storage: %w", f.ManifestKey(), err)
	}
	return b.amend(f, &Stored{Manifest: m, Version: info.Version, Modified: info.Modified}), nil
}

// WriteManifest replaces a version of a manifest. With the empty version, it creates the manifest.
func (b *Bucket) WriteManifest(ctx context.Context, f Folder, m manifest.Manifest, replaced objects.Version) (*Stored, error) {
	m.WriteID = rand.Text()
	version, err := b.Write(ctx, f.ManifestKey(), m.Encode(), objects.Condition{Absent: replaced == "", Version: replaced})
	if err != nil {
		return nil, err
	}
	return &Stored{Manifest: m, Version: version}, nil
}

// Rule is a rule of package manifest with its arguments. It may be applied to its own result.
type Rule func(m manifest.Manifest) (manifest.Manifest, error)

// conflictsMax limits the attempts to change a manifest.
const conflictsMax = 8

// ChangeManifest applies a rule to the manifest of a partition. known is its last known state, or nil.
func (b *Bucket) ChangeManifest(ctx context.Context, f Folder, known *Stored, rule Rule) (_ *Stored, err error) {
	for range conflictsMax {
		if known == nil {
			known, err = b.ReadManifest(ctx, f)
			if err != nil {
				return nil, err
			}
		}
		next, refusal := rule(known.Manifest)
		if refusal != nil {
			return nil, refusal
		}
		known, err = b.WriteManifest(ctx, f, next, known.Version)
		if !errors.Is(err, objects.ErrConflict) {
			break
		}
	}
	return known, err
}
