package objects

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"strings"
)

// ErrUnconditional reports a store that ignores or refuses the conditions of writes. Brokers cannot share it safely.
var ErrUnconditional = errors.New("the object store lacks conditional writes")

// ProbePrefix begins the keys that Probe may overwrite.
const ProbePrefix = "probes/"

// NewUpload returns the upload of data that is in memory.
func NewUpload(key string, data []byte, condition Condition) Upload {
	return Upload{Key: key, Body: bytes.NewReader(data), Size: int64(len(data)), MD5: md5.Sum(data), If: condition}
}

// Probe checks in seven requests that a store honours both conditions, and removes its object again. The key begins with
// ProbePrefix, and no concurrent Probe may use it. An error that wraps neither ErrDenied nor ErrUnconditional may be
// temporary.
func Probe(ctx context.Context, store Store, key string) error {
	if !strings.HasPrefix(key, ProbePrefix) {
		return fmt.Errorf("the key %q of a probe must begin with %s", key, ProbePrefix)
	}
	body, _, err := store.Get(ctx, key, 0, 1) // first, because a write makes some stores create a misspelt bucket
	if err == nil {
		err = body.Close()
	}
	if err != nil && !errors.Is(err, ErrMissing) {
		return fmt.Errorf("read %s: %w", key, err)
	}
	err = probeConditions(ctx, store, key)
	return cmp.Or(err, probeDelete(ctx, store, key))
}

func probeConditions(ctx context.Context, store Store, key string) error {
	put := func(content string, condition Condition) (Version, error) {
		version, err := store.Put(ctx, NewUpload(key, []byte(content), condition))
		if err != nil {
			return "", fmt.Errorf("write %s: %w", key, err)
		}
		return version, nil
	}
	first, err := put("first", Condition{})
	if err != nil {
		return err
	}
	if _, err := put("second", Condition{Absent: true}); !errors.Is(err, ErrConflict) {
		return cmp.Or(err, unconditional("replaced an object that had to be absent (If-None-Match)"))
	}
	_, err = put("third", Condition{Version: first})
	if errors.Is(err, ErrConflict) {
		return unconditional("refused a write that named the current version (If-Match)")
	}
	if err != nil {
		return err
	}
	if _, err := put("fourth", Condition{Version: first}); !errors.Is(err, ErrConflict) {
		return cmp.Or(err, unconditional("accepted a write that named an outdated version (If-Match)"))
	}
	return nil
}

func unconditional(fault string) error {
	return fmt.Errorf("%w: it %s; use another store, or a proxy that passes this header on", ErrUnconditional, fault)
}

// probeDelete also reads the key, because S3 reports a missing object only with the permission to list the bucket.
func probeDelete(ctx context.Context, store Store, key string) error {
	if err := store.Delete(ctx, key); err != nil {
		return fmt.Errorf("delete %s: %w", key, err)
	}
	body, _, err := store.Get(ctx, key, 0, ToEnd)
	if err == nil {
		return errors.Join(fmt.Errorf("%s still exists after its deletion", key), body.Close())
	}
	if !errors.Is(err, ErrMissing) {
		return fmt.Errorf("read the deleted %s: %w", key, err)
	}
	return nil
}
