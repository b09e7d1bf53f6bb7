package bench

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var bucketLoads = []wideLoad{
	{name: "kv", n: 10_000, unit: "keys", peer: natsProduct, durability: noSync, run: keyValue},
	{name: "kv-large", n: 100_000, unit: "keys", peer: natsProduct, durability: noSync, run: keyValue},
	{name: "kv-history", n: 5_000, unit: "keys", peer: natsProduct, durability: noSync, run: keyHistory},
	{name: "kv-watchers", n: 100, unit: "watchers", peer: natsProduct, durability: noSync, run: watchers},
	{name: "kv-expiry", n: 10_000, unit: "keys", peer: natsProduct, durability: noSync, run: expiry},
	{name: "object-large", n: 10, unit: "MB", peer: natsProduct, durability: noSync, run: largeObject},
	{name: "object-small", n: 1_000, unit: "objects", peer: natsProduct, durability: noSync, run: smallObjects},
}

// key returns the name of key i. A hundred keys share a prefix.
func key(i int) string { return fmt.Sprintf("g%d.k%d", i/100, i) }

func (t *trial) fillBucket(js jetstream.JetStream, bucket string, revisions int) {
	t.fill(js, revisions*t.n, func(i int) string { return "$KV." + bucket + "." + key(i%t.n) })
}

// initialValues counts what a watcher gets first, and stops it.
func initialValues(w jetstream.KeyWatcher, err error) (count int) {
	require(err)
	defer func() { _ = w.Stop() }()
	for e := range w.Updates() {
		if e == nil {
			break
		}
		count++
	}
	return count
}

func countKeys(l jetstream.KeyLister, err error) int {
	require(err)
	return drain(l.Keys())
}

// readBucket measures the reads of a bucket whose keys have one revision.
func (t *trial) readBucket(kv jetstream.KeyValue) {
	get := func(i int) {
		i = scatter(i, t.n)
		expect("value", bodyNumber(value(kv.Get(t.ctx, key(i))).Value()), i)
	}
	t.repeat("get", unlimited, get)
	t.crowd("get, 16 callers", 16, unlimited, get)
	t.repeat("get a missing key", unlimited, func(i int) {
		_, err := kv.Get(t.ctx, key(t.n+i))
		expect("not found", errors.Is(err, jetstream.ErrKeyNotFound), true)
	})
	t.once("list all keys, per key", t.n, func() { expect("keys", countKeys(kv.ListKeys(t.ctx)), t.n) })
	t.once("watch all, per initial value", t.n, func() { expect("values", initialValues(kv.WatchAll(t.ctx)), t.n) })
	t.repeat("watch one key", 500, func(i int) { expect("values", initialValues(kv.Watch(t.ctx, key(scatter(i, t.n)))), 1) })
	t.repeat("list 100 keys by prefix", 500, func(i int) {
		expect("keys", countKeys(kv.ListKeysFiltered(t.ctx, fmt.Sprintf("g%d.*", scatter(i, t.n/100)))), 100)
	})
	t.repeat("status", unlimited, func(int) { expect("values", int(value(kv.Status(t.ctx)).Values()), t.n) })
}

func keyValue(t *trial) {
	js := t.jetStream()
	kv := t.bucket(js, jetstream.KeyValueConfig{Bucket: "b"})
	t.once("fill, per key", t.n, func() { t.fillBucket(js, "b", 1) })
	t.once("first get", 1, func() { value(kv.Get(t.ctx, key(1))) })
	t.readBucket(kv)

	tenth := t.n / 10 // each kind of write has its own keys
	pick := func(part, i int) int { return 10*scatter(i%tenth, tenth) + part }
	put := func(i int) { value(kv.Put(t.ctx, key(pick(0, i)), body(pick(0, i)))) }
	t.repeat("put", unlimited, put)
	t.crowd("put, 16 callers", 16, unlimited, put)
	t.repeat("put and get", unlimited, func(i int) {
		put(i)
		value(kv.Get(t.ctx, key(pick(0, i))))
	})
	t.repeat("compare-and-set", tenth, func(i int) { value(kv.Update(t.ctx, key(pick(1, i)), body(i), uint64(pick(1, i)+1))) })
	t.repeat("create", unlimited, func(i int) { value(kv.Create(t.ctx, key(t.n+i), body(i))) })
	markers := 0
	t.repeat("delete", 500, func(i int) {
		require(kv.Delete(t.ctx, key(pick(2, i))))
		markers++
	})
	t.repeat("purge a key", 500, func(i int) {
		require(kv.Purge(t.ctx, key(pick(3, i))))
		markers++
	})
	before := int(value(kv.Status(t.ctx)).Values())
	t.paying(syncedRemoval).once("purge delete markers, per marker", markers, func() {
		require(kv.PurgeDeletes(t.ctx, jetstream.DeleteMarkersOlderThan(-1)))
		expect("values", int(value(kv.Status(t.ctx)).Values()), before-markers)
	})
	t.repeat("watch one key, after updates", 500, func(i int) { expect("values", initialValues(kv.Watch(t.ctx, key(pick(4, i)))), 1) })
	check := func() {
		kv := value(t.jetStream().KeyValue(t.ctx, "b"))
		expect("value", bodyNumber(value(kv.Get(t.ctx, key(5))).Value()), 5)
		value(kv.Put(t.ctx, key(5), body(5)))
	}
	t.restart("restart, get and put", t.stop, check)
}

func keyHistory(t *trial) {
	const kept, written = 5, 8
	js := t.jetStream()
	kv := t.bucket(js, jetstream.KeyValueConfig{Bucket: "b", History: kept})
	t.once("fill, per revision", written*t.n, func() { t.fillBucket(js, "b", written) })
	value(kv.Get(t.ctx, key(0)))
	t.repeat("history of a key", 500, func(i int) { expect("revisions", len(value(kv.History(t.ctx, key(scatter(i, t.n))))), kept) })
	t.repeat("get a revision", unlimited, func(i int) {
		i = (written-2)*t.n + scatter(i, t.n)
		expect("value", bodyNumber(value(kv.GetRevision(t.ctx, key(i%t.n), uint64(i+1))).Value()), i)
	})
	t.once("list all keys, per key", t.n, func() { expect("keys", countKeys(kv.ListKeys(t.ctx)), t.n) })
}

func watchers(t *trial) {
	js := t.jetStream()
	kv := t.bucket(js, jetstream.KeyValueConfig{Bucket: "b"})
	seen := newCounter()
	t.fillBucket(js, "b", 1)
	var watching sync.WaitGroup
	t.tb.Cleanup(watching.Wait) // the end of the connection stops the watchers
	t.once("start a watcher of one key", t.n, func() {
		for i := range t.n {
			w := value(kv.Watch(t.ctx, key(i)))
			watching.Go(func() {
				for range w.Updates() {
					seen.add()
				}
			})
		}
		t.await(seen, 2*t.n) // a value and the end of the initial values
	})
	t.repeat("put until its watcher has it", unlimited, func(i int) {
		before := int(seen.count.Load())
		value(kv.Put(t.ctx, key(scatter(i, t.n)), body(i)))
		t.await(seen, before+1)
	})
	t.repeat("put a key that nobody watches", unlimited, func(i int) { value(kv.Put(t.ctx, key(t.n), body(i))) })
	t.idle()
}

func expiry(t *trial) {
	js := t.jetStream()
	isEmpty := func(kv jetstream.KeyValue) func() bool {
		return func() bool { return value(kv.Status(t.ctx)).Values() == 0 }
	}
	t.once("fill and expire with the bucket's TTL of 1 s, per key", t.n, func() {
		kv := t.bucket(js, jetstream.KeyValueConfig{Bucket: "a", TTL: time.Second})
		t.fillBucket(js, "a", 1)
		t.until(isEmpty(kv))
	})
	t.once("fill and expire with each key's TTL of 1 s and markers, per key", t.n, func() {
		kv := t.bucket(js, jetstream.KeyValueConfig{Bucket: "b", LimitMarkerTTL: time.Second})
		t.fillWith(js, t.n, func(i int) *nats.Msg {
			return &nats.Msg{Subject: "$KV.b." + key(i), Data: body(i), Header: nats.Header{"Nats-TTL": {"1s"}}}
		})
		t.until(isEmpty(kv))
	})
}

func (t *trial) objectStore() jetstream.ObjectStore {
	store := value(t.jetStream().CreateObjectStore(t.ctx, jetstream.ObjectStoreConfig{Bucket: "o"}))
	t.equalize("OBJ_o")
	return store
}

func largeObject(t *trial) {
	store := t.objectStore()
	data := make([]byte, t.n*1e6)
	value(rand.Read(data))
	t.once("put, per MB", t.n, func() { value(store.PutBytes(t.ctx, "file", data)) })
	t.once("get, per MB", t.n, func() { // the library checks the digest
		expect("size", value(io.Copy(io.Discard, value(store.Get(t.ctx, "file")))), int64(len(data)))
	})
	t.once("replace, per MB", t.n, func() { value(store.PutBytes(t.ctx, "file", data)) })
	t.paying(syncedRemoval).once("delete", 1, func() { require(store.Delete(t.ctx, "file")) })
}

func smallObjects(t *trial) {
	store := t.objectStore()
	content := func(i int) []byte { return bytes.Repeat(body(i), 20) }
	t.once("put, 8 callers", t.n, func() { each(8, t.n, func(i int) { value(store.PutBytes(t.ctx, key(i), content(i))) }) })
	t.repeat("get", 1000, func(i int) {
		i = scatter(i, t.n)
		expect("content", string(value(store.GetBytes(t.ctx, key(i)))), string(content(i)))
	})
	t.repeat("info", unlimited, func(i int) { expect("size", value(store.GetInfo(t.ctx, key(scatter(i, t.n)))).Size, 2000) })
	t.once("list, per object", t.n, func() { expect("objects", len(value(store.List(t.ctx))), t.n) })
	t.paying(syncedRemoval).repeat("replace", t.n, func(i int) { value(store.PutBytes(t.ctx, key(scatter(i, t.n)), content(i))) })
	t.paying(syncedRemoval).repeat("delete", t.n, func(i int) { require(store.Delete(t.ctx, key(scatter(i, t.n)))) })
}
