package storagetest

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// anyStore is what stores with and without files have in common.
type anyStore interface {
	Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error)
	Delete(ctx context.Context, p storage.Partition) error
}

func refusesBadNames(t TB, store anyStore) {
	for _, bad := range []storage.Partition{
		{Topic: "", TopicID: Part().TopicID},
		{Topic: "..", TopicID: Part().TopicID},
		{Topic: "../../etc", TopicID: Part().TopicID},
		{Topic: "a/b", TopicID: Part().TopicID},
		{Topic: "a\x00b", TopicID: Part().TopicID},
		{Topic: "orders", TopicID: "../../../../../../../../etc/pass"},
		{Topic: "orders", TopicID: ""},
		{Topic: "orders", TopicID: Part().TopicID, ID: -1},
	} {
		if o, err := store.Open(context.Background(), Creating(bad, "a")); err == nil {
			t.Errorf("opened %+v as %+v", bad, o)
		}
		if err := store.Delete(context.Background(), bad); err == nil {
			t.Errorf("deleted %+v", bad)
		}
	}
}

// refusesTruncations spoils a valid request for a log that ends before offset 4 and has 0 and 1 in one batch.
func refusesTruncations(t TB, store storage.Keeper, good storage.TruncateRequest) {
	ctx := context.Background()
	for name, c := range map[string]struct {
		spoil func(r *storage.TruncateRequest)
		want  error
	}{
		"another core":     {func(r *storage.TruncateRequest) { r.Instance = "b" }, storage.ErrLeaseStale},
		"an old lease":     {func(r *storage.TruncateRequest) { r.Lease-- }, storage.ErrLeaseStale},
		"beyond the end":   {func(r *storage.TruncateRequest) { r.Next = 4 }, storage.ErrOffsetOutOfRange},
		"another topic id": {func(r *storage.TruncateRequest) { r.Partition.TopicID = "f" + r.Partition.TopicID[1:] }, storage.ErrNotOpen},
	} {
		r := good
		c.spoil(&r)
		_, err := store.Truncate(ctx, r)
		wantErr(t, name, err, c.want)
	}
	inside := good
	inside.Next = 1
	if o, err := store.Truncate(ctx, inside); err == nil {
		t.Errorf("truncated inside a batch: %+v", o)
	}
}

func hasRoom(t TB, store storage.Keeper) {
	for range 2 {
		if err := store.Room(context.Background()); err != nil {
			t.Errorf("room on a disk that is not full: %v", err)
		}
	}
}

// eachPartition calls use for n partitions concurrently.
func eachPartition(t TB, n partition.ID, use func(partition.ID) error) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, 32) // as many as a core opens at once
	for id := range n {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := use(id); err != nil {
				t.Errorf("partition %d: %v", id, err)
			}
		})
	}
	wg.Wait()
}

func valuesOf(t TB, b record.Batch) (values []string) {
	t.Helper()
	it := record.NewIterator(b)
	var r record.Record
	for _, ok := it.Next(&r); ok; _, ok = it.Next(&r) {
		values = append(values, string(r.Value))
	}
	if err := it.Err(); err != nil {
		t.Fatalf("records at %d: %v", b.BaseOffset(), err)
	}
	return values
}
