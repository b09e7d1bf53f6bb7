// Package membucket is an object store in memory, whose calls a test can count and disturb. It has no goroutines, so
// it works inside and outside of testing/synctest.
package membucket

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// Bucket holds the objects. It is itself an objects.Store, and safe for concurrent use. The methods in this file are
// neither counted nor intercepted.
type Bucket struct {
	objects.Store

	mu      sync.Mutex
	objects map[string]object
	skew    time.Duration
	counts  Counts
	hook    Hook
}

// object is immutable.
type object struct {
	objects.Info
	data []byte
}

// Counts are the requests that have reached the bucket, also those that failed, and the bytes that it has stored and
// returned.
type Counts struct {
	Puts, Gets, Lists, Deletes int
	PutBytes, GetBytes         int64
}

// New returns an empty bucket.
func New() *Bucket {
	b := &Bucket{objects: make(map[string]object)}
	b.Store = b.Connect(0, nil)
	return b
}

// Intercept passes all later calls through hook, which replaces the previous one. nil removes it.
func (b *Bucket) Intercept(hook Hook) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hook = hook
}

// SetSkew sets how far the bucket's clock is ahead.
func (b *Bucket) SetSkew(skew time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.skew = skew
}

// Counts returns the totals since New.
func (b *Bucket) Counts() Counts {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.counts
}

// Keys returns the keys that begin with prefix, in order.
func (b *Bucket) Keys(prefix string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.keysLocked(prefix, "")
}

func (b *Bucket) keysLocked(prefix, after string) (keys []string) {
	for key := range b.objects {
		if strings.HasPrefix(key, prefix) && key > after {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// Read returns a copy of an object, or false if there is none.
func (b *Bucket) Read(key string) ([]byte, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	found, ok := b.objects[key]
	return bytes.Clone(found.data), ok
}

// Write creates or overwrites an object.
func (b *Bucket) Write(key string, data []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writeLocked(key, bytes.Clone(data), versionOf(md5.Sum(data)))
}

func (b *Bucket) writeLocked(key string, data []byte, version objects.Version) {
	info := objects.Info{Key: key, Size: int64(len(data)), Version: version, Modified: time.Now().Add(b.skew).Round(0)}
	b.objects[key] = object{info, data}
}

// versionOf gives equal content an equal version, as S3 does.
func versionOf(sum [md5.Size]byte) objects.Version { return objects.Version(fmt.Sprintf("%x", sum)) }

// Remove deletes an object.
func (b *Bucket) Remove(key string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.objects, key)
}
