package simtest

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestRemovalsAreExactAndOutlastKillsAndRaisedLimits(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxMsgs: 5, MaxMsgsPerSubject: 2, AllowRollup: true}
		js, made := scenario.CreateStream(t, s, cfg)
		scenario.Publish(t, js, "s.a", "a1", "a2", "a3")
		scenario.Publish(t, js, "s.b", "b1", "b2")
		scenario.Publish(t, js, "s.c", "c1", "c2")
		scenario.WantMessages(t, s, "S", "a3 b1 b2 c1 c2")
		scenario.Must(t, made.DeleteMsg(t.Context(), 5))
		scenario.Publish(t, js, "s.d", "d1")
		_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "s.c", Data: []byte("c3"), Header: nats.Header{"Nats-Rollup": {"sub"}}})
		scenario.Must(t, err)
		s.Kill()
		s.Start()
		scenario.WantMessages(t, s, "S", "a3 b1 d1 c3")

		js, err = jetstream.New(scenario.DialNATS(t, s))
		scenario.Must(t, err)
		scenario.Publish(t, js, "s.d", "d2", "d3")
		cfg.MaxMsgs, cfg.MaxMsgsPerSubject = -1, -1
		made, err = js.UpdateStream(t.Context(), cfg)
		scenario.Must(t, err)
		scenario.Publish(t, js, "s.d", "d4")
		scenario.Must(t, made.Purge(t.Context(), jetstream.WithPurgeSubject("s.d"), jetstream.WithPurgeKeep(2)))
		s.Kill()
		s.Start()
		scenario.WantMessages(t, s, "S", "a3 b1 c3 d3 d4")
		if got := s.Line().Ask("GET S/0@-4 1"); !strings.Contains(got, "S/0@3 ") {
			t.Errorf("the fourth last record is %q", got)
		}
	})
}

func TestFullStreamRefusesEachMessageThatDoesNotFit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 3, Discard: jetstream.DiscardNew})
		var acks []jetstream.PubAckFuture
		for i := range 10 {
			ack, err := js.PublishAsync("s", fmt.Append(nil, i))
			scenario.Must(t, err)
			acks = append(acks, ack)
		}
		for _, ack := range acks[3:] {
			select {
			case err := <-ack.Err():
				scenario.WantAPIError(t, err, 10077)
			case got := <-ack.Ok():
				t.Fatalf("got %+v", got)
			}
		}
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{Value: []byte("batch")})
		produce := fmt.Sprintf("PRODUCE S/0 %d\r\n%s", b.Size(), []byte(b.Finish(0, -1)))
		if got := s.Line().Ask(produce); !strings.Contains(got, "STREAM_FULL") {
			t.Errorf("PRODUCE: %q", got)
		}
		scenario.Must(t, made.DeleteMsg(t.Context(), 2))
		scenario.Publish(t, js, "s", "new")
		scenario.WantMessages(t, s, "S", "0 2 new")
	})
}

func bucket(t *testing.T, s *testcluster.Broker, cfg jetstream.KeyValueConfig) jetstream.KeyValue {
	t.Helper()
	js, err := jetstream.New(scenario.DialNATS(t, s), jetstream.WithPublishAsyncMaxPending(10_000))
	scenario.Must(t, err)
	kv, err := js.CreateKeyValue(t.Context(), cfg)
	scenario.Must(t, err)
	return kv
}

func TestOneOfRacingUpdatesWins(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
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
			if scenario.Must(t, err); wins.Load() != 1 || e.Revision() != revision+1 {
				t.Fatalf("%d writers have won; revision %d after %d", wins.Load(), e.Revision(), revision)
			}
			revision++
		}
	})
}

func TestGetsFindRecordsInLargeAndSmallBatches(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		bucket(t, s, jetstream.KeyValueConfig{Bucket: "b"})
		js, err := jetstream.New(scenario.DialNATS(t, s))
		scenario.Must(t, err)
		const keys = 1500
		value := func(i int) []byte { return bytes.Repeat(fmt.Append(nil, i), i%7*i%40) }
		for i := range 2 * keys {
			_, err := js.PublishAsync(fmt.Sprint("$KV.b.", i%keys), value(i))
			if scenario.Must(t, err); i%500 < 30 || i == 2*keys-1 {
				<-js.PublishAsyncComplete()
			}
		}
		for range 2 {
			kv := bucket(t, s, jetstream.KeyValueConfig{Bucket: "b"})
			for _, i := range rand.Perm(keys)[:300] {
				e, err := kv.Get(t.Context(), fmt.Sprint(i))
				if scenario.Must(t, err); !bytes.Equal(e.Value(), value(keys+i)) ||
					e.Revision() != uint64(keys+i+1) || time.Since(e.Created()).Abs() > time.Hour {
					t.Fatalf("key %d: %q at %d, %v", i, e.Value(), e.Revision(), e.Created())
				}
			}
			s.Kill()
			s.Start()
		}
	})
}

// This test runs in real time, because a watcher of nats.go holds a mutex while it subscribes.
func TestKeysExpireAndLeaveAMarker(t *testing.T) {
	s := sim.StartServer(t)
	locks := bucket(t, s, jetstream.KeyValueConfig{Bucket: "locks", TTL: 200 * time.Millisecond})
	begin := time.Now()
	_, err := locks.Create(t.Context(), "k", nil)
	scenario.Must(t, err)
	harness.Eventually(t, "the lock is free", func() bool {
		_, err := locks.Create(t.Context(), "k", nil)
		return err == nil
	})
	if took := time.Since(begin); took < 199*time.Millisecond {
		t.Errorf("the lock has lasted %v", took)
	}

	kv := bucket(t, s, jetstream.KeyValueConfig{Bucket: "b", LimitMarkerTTL: time.Minute})
	watcher, err := kv.WatchAll(t.Context(), jetstream.UpdatesOnly())
	scenario.Must(t, err)
	_, err = kv.Create(t.Context(), "stays", nil)
	scenario.Must(t, err)
	_, err = kv.Create(t.Context(), "goes", nil, jetstream.KeyTTL(time.Second))
	scenario.Must(t, err)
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
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, err := jetstream.New(scenario.DialNATS(t, s))
		scenario.Must(t, err)
		store, err := js.CreateObjectStore(t.Context(), jetstream.ObjectStoreConfig{Bucket: "o"})
		scenario.Must(t, err)
		content := bytes.Repeat([]byte("0123456789"), 50_000)
		for _, name := range []string{"a", "b", "a"} {
			_, err = store.PutBytes(t.Context(), name, content)
			scenario.Must(t, err)
		}
		scenario.Must(t, store.Delete(t.Context(), "b"))
		scenario.Must(t, store.Seal(t.Context()))
		_, err = js.PublishMsg(t.Context(), &nats.Msg{Subject: "$O.o.M.x", Header: nats.Header{"Nats-Rollup": {"sub"}}})
		scenario.WantAPIError(t, err, 10109)
		s.Kill()
		s.Start()
		js, err = jetstream.New(scenario.DialNATS(t, s))
		scenario.Must(t, err)
		store, err = js.ObjectStore(t.Context(), "o")
		scenario.Must(t, err)
		got, err := store.GetBytes(t.Context(), "a")
		scenario.Must(t, err)
		all, err := store.List(t.Context())
		scenario.Must(t, err)
		status, err := store.Status(t.Context())
		if scenario.Must(t, err); !bytes.Equal(got, content) || len(all) != 1 || !status.Sealed() || status.Size() > uint64(len(content))+2000 {
			t.Errorf("%d bytes, %d objects, sealed %t, size %d", len(got), len(all), status.Sealed(), status.Size())
		}
	})
}
