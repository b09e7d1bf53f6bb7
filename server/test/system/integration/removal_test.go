package integration

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// fetchValues returns the values of partition 0 that FETCH sends, whose batches must leave no gaps.
func fetchValues(t *testing.T, s *harness.Server, topic string) (values []string) {
	t.Helper()
	c := s.Dial()
	for from, next := "earliest", record.Offset(-1); ; from = fmt.Sprint(next) {
		head := strings.Fields(c.Ask(fmt.Sprintf("FETCH %s/0@%s wait=0s", topic, from)))
		if head[0] == "+OK" {
			return values
		}
		var size int
		if _, err := fmt.Sscan(head[len(head)-1], &size); err != nil || head[0] != "BATCH" {
			t.Fatalf("got %q", head)
		}
		for b := record.Batch(c.ReadN(size + 2)[:size]); len(b) > 0; next, b = b.NextOffset(), b[b.Size():] {
			if err := b[:b.Size()].Check(); err != nil || next >= 0 && b.BaseOffset() != next {
				t.Fatalf("a batch at %d follows %d: %v", b.BaseOffset(), next, err)
			}
			var r record.Record
			it := record.NewIterator(b[:b.Size()])
			for _, ok := it.Next(&r); ok; _, ok = it.Next(&r) {
				values = append(values, string(r.Value))
			}
		}
		c.Read()
	}
}

// wantMessages checks what the state, gets and FETCH show of a stream.
func wantMessages(t *testing.T, s *harness.Server, name, want string) {
	t.Helper()
	js, err := jetstream.New(connectNATS(t, s))
	must(t, err)
	made, err := js.Stream(t.Context(), name)
	must(t, err)
	state := made.CachedInfo().State
	var got []string
	for seq := uint64(1); seq <= state.LastSeq; seq++ {
		if m, err := made.GetMsg(t.Context(), seq); !errors.Is(err, jetstream.ErrMsgNotFound) {
			must(t, err)
			got = append(got, string(m.Data))
		}
	}
	if batches := strings.Join(fetchValues(t, s, name), " "); strings.Join(got, " ") != want || batches != want || state.Msgs != uint64(len(got)) {
		t.Fatalf("gets %q, FETCH %q, state %+v; want %q", got, batches, state, want)
	}
}

func wantAPIError(t *testing.T, err error, code jetstream.ErrorCode) {
	t.Helper()
	if api, ok := errors.AsType[*jetstream.APIError](err); !ok || api.ErrorCode != code {
		t.Fatalf("got %v, want error %d", err, code)
	}
}

func TestRemovalsAreExactAndOutlastKillsAndRaisedLimits(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxMsgs: 5, MaxMsgsPerSubject: 2, AllowRollup: true}
	js, made := stream(t, s, cfg)
	publish(t, js, "s.a", "a1", "a2", "a3")
	publish(t, js, "s.b", "b1", "b2")
	publish(t, js, "s.c", "c1", "c2")
	wantMessages(t, s, "S", "a3 b1 b2 c1 c2")
	must(t, made.DeleteMsg(t.Context(), 5))
	publish(t, js, "s.d", "d1")
	_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "s.c", Data: []byte("c3"), Header: nats.Header{"Nats-Rollup": {"sub"}}})
	must(t, err)
	s.Kill()
	s.Restart()
	wantMessages(t, s, "S", "a3 b1 d1 c3")

	js, err = jetstream.New(connectNATS(t, s))
	must(t, err)
	publish(t, js, "s.d", "d2", "d3")
	cfg.MaxMsgs, cfg.MaxMsgsPerSubject = -1, -1
	made, err = js.UpdateStream(t.Context(), cfg)
	must(t, err)
	publish(t, js, "s.d", "d4")
	must(t, made.Purge(t.Context(), jetstream.WithPurgeSubject("s.d"), jetstream.WithPurgeKeep(2)))
	s.Kill()
	s.Restart()
	wantMessages(t, s, "S", "a3 b1 c3 d3 d4")
	if got := s.Dial().Ask("GET S/0@-4 1"); !strings.Contains(got, "S/0@3 ") {
		t.Errorf("the fourth last record is %q", got)
	}
}

func TestStreamWithoutLimitsBecomesExactWithItsFirstRemoval(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	publish(t, js, "s.a", "1", "2", "3")
	_, err := js.Publish(t.Context(), "s.a", nil, jetstream.WithExpectLastSequencePerSubject(2))
	wantAPIError(t, err, 10071)
	_, err = js.Publish(t.Context(), "s.b", []byte("4"), jetstream.WithExpectLastSequenceForSubject(3, "s.a"))
	must(t, err)
	if _, err := os.Stat(filepath.Join(s.Data, "removed")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a stream without removals stores some: %v", err)
	}
	before, err := made.Info(t.Context())
	must(t, err)
	must(t, made.DeleteMsg(t.Context(), 3))
	after, err := made.Info(t.Context(), jetstream.WithDeletedDetails(true))
	if must(t, err); before.State.Bytes-after.State.Bytes != 34 || fmt.Sprint(after.State.Deleted) != "[3]" {
		t.Errorf("before %+v, after %+v", before.State, after.State)
	}
	_, err = js.Publish(t.Context(), "s.a", []byte("5"), jetstream.WithExpectLastSequencePerSubject(2))
	must(t, err)
	wantMessages(t, s, "S", "1 2 4 5")
}

func TestFullStreamRefusesEachMessageThatDoesNotFit(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 3, Discard: jetstream.DiscardNew})
	var acks []jetstream.PubAckFuture
	for i := range 10 {
		ack, err := js.PublishAsync("s", fmt.Append(nil, i))
		must(t, err)
		acks = append(acks, ack)
	}
	for _, ack := range acks[3:] {
		select {
		case err := <-ack.Err():
			wantAPIError(t, err, 10077)
		case got := <-ack.Ok():
			t.Fatalf("got %+v", got)
		}
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte("batch")})
	produce := fmt.Sprintf("PRODUCE S/0 %d\r\n%s", b.Size(), []byte(b.Finish(0, -1)))
	if got := s.Dial().Ask(produce); !strings.Contains(got, "STREAM_FULL") {
		t.Errorf("PRODUCE: %q", got)
	}
	must(t, made.DeleteMsg(t.Context(), 2))
	publish(t, js, "s", "new")
	wantMessages(t, s, "S", "0 2 new")
}

func TestLostListOfRemovalsIsReported(t *testing.T) {
	t.Parallel()
	if harness.InCluster() {
		t.Skip("another replica has the list")
	}
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", MaxMsgs: 9})
	publish(t, js, "S", "1", "2", "3")
	must(t, made.DeleteMsg(t.Context(), 2))
	files, _ := filepath.Glob(filepath.Join(s.Data, "removed", "*", "*"))
	s.Kill()
	good, err := os.ReadFile(files[0])
	must(t, err)
	for _, spoil := range []func() error{
		func() error { return os.WriteFile(files[0], append([]byte("x"), good...), 0o600) },
		func() error { return os.Remove(files[0]) },
	} {
		s.Kill()
		must(t, spoil())
		s.Restart()
		for _, ask := range []string{"GET S/0@0", "PUB S/0 1\r\nx"} {
			if got := s.Dial().Ask(ask); !strings.Contains(got, "STORAGE_UNAVAILABLE") || !strings.Contains(got, "restore the file") {
				t.Errorf("%q: %s", ask, got)
			}
		}
		harness.Eventually(t, "the problem is listed", func() bool {
			l := s.Dial()
			l.Ask("CLUSTER INFO")
			return strings.Contains(l.Read(), "stream_limits")
		})
	}
	must(t, os.WriteFile(files[0], good, 0o600))
	harness.Eventually(t, "the restored file is used", func() bool { return !strings.HasPrefix(s.Dial().Ask("GET S/0@0"), "-ERR") })
	wantMessages(t, s, "S", "1 3")
}

func bucket(t *testing.T, s *harness.Server, cfg jetstream.KeyValueConfig) jetstream.KeyValue {
	t.Helper()
	js, err := jetstream.New(connectNATS(t, s), jetstream.WithPublishAsyncMaxPending(10_000))
	must(t, err)
	kv, err := js.CreateKeyValue(t.Context(), cfg)
	must(t, err)
	return kv
}

func TestOneOfRacingUpdatesWins(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	kv := bucket(t, s, jetstream.KeyValueConfig{Bucket: "b"})
	var revision uint64
	for range 20 {
		var writers sync.WaitGroup
		var wins atomic.Int32
		for range 8 {
			writers.Go(func() {
				if _, err := kv.Update(t.Context(), "k", nil, revision); err == nil {
					wins.Add(1)
				} else if !errors.Is(err, jetstream.ErrKeyExists) {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		e, err := kv.Get(t.Context(), "k")
		if must(t, err); wins.Load() != 1 || e.Revision() != revision+1 {
			t.Fatalf("%d writers have won; revision %d after %d", wins.Load(), e.Revision(), revision)
		}
		revision++
	}
}

func TestGetsFindRecordsInLargeAndSmallBatches(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	bucket(t, s, jetstream.KeyValueConfig{Bucket: "b"})
	js, err := jetstream.New(connectNATS(t, s))
	must(t, err)
	const keys = 1500
	value := func(i int) []byte { return bytes.Repeat(fmt.Append(nil, i), i%7*i%40) }
	for i := range 2 * keys {
		_, err := js.PublishAsync(fmt.Sprint("$KV.b.", i%keys), value(i))
		if must(t, err); i%500 < 30 || i == 2*keys-1 {
			<-js.PublishAsyncComplete()
		}
	}
	for range 2 {
		kv := bucket(t, s, jetstream.KeyValueConfig{Bucket: "b"})
		for _, i := range rand.Perm(keys)[:300] {
			e, err := kv.Get(t.Context(), fmt.Sprint(i))
			if must(t, err); !bytes.Equal(e.Value(), value(keys+i)) || e.Revision() != uint64(keys+i+1) || time.Since(e.Created()).Abs() > time.Hour {
				t.Fatalf("key %d: %q at %d, %v", i, e.Value(), e.Revision(), e.Created())
			}
		}
		s.Kill()
		s.Restart()
	}
}

func TestKeysExpireAndLeaveAMarker(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	locks := bucket(t, s, jetstream.KeyValueConfig{Bucket: "locks", TTL: 200 * time.Millisecond})
	begin := time.Now()
	_, err := locks.Create(t.Context(), "k", nil)
	must(t, err)
	harness.Eventually(t, "the lock is free", func() bool {
		_, err := locks.Create(t.Context(), "k", nil)
		return err == nil
	})
	if took := time.Since(begin); took < 199*time.Millisecond {
		t.Errorf("the lock has lasted %v", took)
	}

	kv := bucket(t, s, jetstream.KeyValueConfig{Bucket: "b", LimitMarkerTTL: time.Minute})
	watcher, err := kv.WatchAll(t.Context(), jetstream.UpdatesOnly())
	must(t, err)
	_, err = kv.Create(t.Context(), "stays", nil)
	must(t, err)
	_, err = kv.Create(t.Context(), "goes", nil, jetstream.KeyTTL(time.Second))
	must(t, err)
	for e := range watcher.Updates() {
		if e.Operation() == jetstream.KeyValuePurge && e.Key() == "goes" {
			break
		}
	}
	if keys, err := kv.Keys(t.Context()); fmt.Sprint(keys, err) != "[stays] <nil>" {
		t.Errorf("got %v, %v", keys, err)
	}
}

func TestObjectsAreReplacedDeletedAndSealed(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, err := jetstream.New(connectNATS(t, s))
	must(t, err)
	store, err := js.CreateObjectStore(t.Context(), jetstream.ObjectStoreConfig{Bucket: "o"})
	must(t, err)
	content := bytes.Repeat([]byte("0123456789"), 50_000)
	for _, name := range []string{"a", "b", "a"} {
		_, err = store.PutBytes(t.Context(), name, content)
		must(t, err)
	}
	must(t, store.Delete(t.Context(), "b"))
	must(t, store.Seal(t.Context()))
	_, err = js.PublishMsg(t.Context(), &nats.Msg{Subject: "$O.o.M.x", Header: nats.Header{"Nats-Rollup": {"sub"}}})
	wantAPIError(t, err, 10109)
	s.Kill()
	s.Restart()
	js, err = jetstream.New(connectNATS(t, s))
	must(t, err)
	store, err = js.ObjectStore(t.Context(), "o")
	must(t, err)
	got, err := store.GetBytes(t.Context(), "a")
	must(t, err)
	all, err := store.List(t.Context())
	must(t, err)
	status, err := store.Status(t.Context())
	if must(t, err); !bytes.Equal(got, content) || len(all) != 1 || !status.Sealed() || status.Size() > uint64(len(content))+2000 {
		t.Errorf("%d bytes, %d objects, sealed %t, size %d", len(got), len(all), status.Sealed(), status.Size())
	}
}
