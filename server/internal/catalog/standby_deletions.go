package catalog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// The deletion of a topic, group or user leaves a record, with its time in milliseconds. A standby needs the record, because
// a restored or recovered store also lacks topics, groups and users.
const (
	deletionsPrefix = "/deletions/"
	// forgottenKey has the time of the newest record that was dropped.
	forgottenKey = deletionsPrefix + "_forgotten"
	// deletionsKept is the number of records that remain when the oldest ones are dropped.
	deletionsKept = 4096
	// dropEvery is the mean number of deletions between two such drops.
	dropEvery = 256
)

func deletionKey(kind, id string) string {
	return fmt.Sprintf("%s%s-%.16x", deletionsPrefix, kind, sha256.Sum256([]byte(id)))
}

// recordOfDeletion returns the write that belongs in the transaction of a deletion.
func recordOfDeletion(kind, id string) metadata.Put {
	return metadata.Put{Key: deletionKey(kind, id), Value: strconv.AppendInt(nil, time.Now().UnixMilli(), 10)}
}

// afterDeletion sometimes drops old records. The revision of the deletion decides, so that no counter has to outlast a
// restart. It is scrambled, because deletions may get only every n-th revision.
func afterDeletion(ctx context.Context, s metadata.Store, revision metadata.Revision) {
	const mix = 0x9e3779b97f4a7c15
	if uint64(revision)*mix < math.MaxUint64/dropEvery {
		_ = dropDeletions(ctx, s, deletionsKept) // a later deletion repeats it
	}
}

// dropDeletions keeps only the newest records.
func dropDeletions(ctx context.Context, s metadata.Store, kept int) error {
	snap, err := s.List(ctx, deletionsPrefix)
	if err != nil {
		return err
	}
	milli := func(e metadata.Entry) int64 {
		n, _ := strconv.ParseInt(string(e.Value), 10, 64) // an unreadable record is the oldest
		return n
	}
	var forgotten metadata.Entry
	if i := slices.IndexFunc(snap.Entries, func(e metadata.Entry) bool { return e.Key == forgottenKey }); i >= 0 {
		forgotten = snap.Entries[i]
	}
	records := slices.DeleteFunc(snap.Entries, func(e metadata.Entry) bool { return e.Key == forgottenKey })
	slices.SortFunc(records, func(a, b metadata.Entry) int { return cmp.Compare(milli(a), milli(b)) })
	for some := range slices.Chunk(records[:max(len(records)-kept, 0)], 2*CheckpointPuts) {
		// The time must never go back, although clocks differ, and another broker may drop records too.
		forgotten.Value = strconv.AppendInt(nil, max(milli(forgotten), milli(some[len(some)-1])), 10)
		txn := metadata.Txn{
			Guards: []metadata.Guard{{Key: forgottenKey, Version: forgotten.Version}},
			Puts:   []metadata.Put{{Key: forgottenKey, Value: forgotten.Value}},
		}
		forgotten.Version++
		for _, e := range some {
			txn.Deletes = append(txn.Deletes, e.Key)
		}
		if _, err := s.Commit(ctx, txn); err != nil {
			return err
		}
	}
	return nil
}

// ReadDeletion reports whether a topic, group or user still exists, or was deleted. The id of a user is its reference.
func ReadDeletion(ctx context.Context, s metadata.Store, kind, name, id string) (d backup.Deletion, _ error) {
	present, err := presentID(ctx, s, kind, name)
	d.Exists = present == id
	if err != nil || d.Exists {
		return d, err
	}
	deleted, err := readNumber(ctx, s, deletionKey(kind, id))
	if err != nil {
		return d, err
	}
	d.IsRecorded = deleted != 0
	d.ForgottenMilli, err = readNumber(ctx, s, forgottenKey) // last, because a drop may just have removed the record
	return d, err
}

// presentID returns the id of a topic or group, the reference of a user, or "" if the name is free.
func presentID(ctx context.Context, s metadata.Store, kind, name string) (string, error) {
	key := userKey(name)
	switch kind {
	case backup.DeletedTopic:
		key = TopicsPrefix + name
	case backup.DeletedGroup:
		key = Group{Name: name}.key()
	}
	e, err := s.Get(ctx, key)
	switch {
	case errors.Is(err, metadata.ErrNotFound):
		return "", nil
	case err != nil:
		return "", fmt.Errorf("read %s: %w", key, err)
	case kind == backup.DeletedTopic:
		t, err := decode(e)
		return t.ID, err
	case kind == backup.DeletedGroup:
		return decodeGroup(e).ID, nil
	}
	users, err := Users{}.with(metadata.Event{Entry: e})
	if u := users.Holder(name); u != nil {
		return u.Reference(), nil
	}
	return "", err
}
