package tier

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// Probe is objects.Probe with retries.
func (b *Bucket) Probe(ctx context.Context, key string) error {
	return objects.Probe(ctx, probedStore{b}, key)
}

// probedStore is a Bucket as an objects.Store for small objects. objects.Probe names the request in its errors, so the
// methods remove that part.
type probedStore struct{ bucket *Bucket }

func (s probedStore) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	content, err := io.ReadAll(upload.Body)
	if err != nil {
		return "", err
	}
	version, err := s.bucket.Write(ctx, upload.Key, content, upload.If)
	return version, errors.Unwrap(err)
}

func (s probedStore) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	content, info, err := s.bucket.readRange(ctx, key, from, length)
	return io.NopCloser(bytes.NewReader(content)), info, errors.Unwrap(err)
}

func (s probedStore) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	return s.bucket.ListPage(ctx, prefix, after, limit)
}

func (s probedStore) Delete(ctx context.Context, key string) error {
	return errors.Unwrap(s.bucket.Delete(ctx, key))
}

// spaceProbeBytes is more than a token needs.
const spaceProbeBytes = 1 << 10

// IsFull reports whether the store refuses a small write for lack of space.
func (b *Bucket) IsFull(ctx context.Context) bool {
	const key = objects.ProbePrefix + "space"
	_, err := b.Write(ctx, key, make([]byte, spaceProbeBytes), objects.Condition{})
	if err == nil {
		_ = b.Delete(ctx, key) // the next call uses the same key
	}
	return errors.Is(err, objects.ErrFull)
}
