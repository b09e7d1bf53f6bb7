package natsdiff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The test makes the same random nats.go calls on a key-value store and an object store of both servers. It uses a
// fifth of the seeds of TestJetStreamBehavesAlike.
func TestBucketsBehaveAlike(t *testing.T) {
	t.Parallel()
	theirs, ours := startNATSWith(t, &natsd.Options{JetStream: true, StoreDir: t.TempDir()}), harness.Start(t, "--nats").Client
	for seed := *firstSeed; seed < *firstSeed+(*seeds+4)/5; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := &run{t: t, Rand: rand.New(rand.NewPCG(seed, 1)), stream: fmt.Sprint("b", seed)}
			r.sides = [2]*side{newSide(t, theirs, r.stream), newSide(t, ours, r.stream)}
			r.createBuckets()
			for range steps {
				if r.IntN(3) > 0 {
					r.keyStep()
				} else {
					r.objectStep()
				}
				for _, kind := range []string{"KV_", "OBJ_"} {
					r.api("STREAM.INFO."+kind+r.stream, nil, "state.messages", "state.first_seq", "state.last_seq", "state.num_subjects", "state.num_deleted")
				}
			}
			r.call("delete", func(ctx context.Context, b *buckets) (any, error) {
				return nil, errors.Join(b.follower.Stop(), b.js.DeleteKeyValue(ctx, r.stream), b.js.DeleteObjectStore(ctx, r.stream))
			})
		})
	}
}

// buckets are those of one side.
type buckets struct {
	js       jetstream.JetStream
	keys     jetstream.KeyValue
	objects  jetstream.ObjectStore
	follower jetstream.KeyWatcher // of all keys, since the bucket was created
}

// call compares the result of a call of the library. Of a server's refusal it compares the number.
func (r *run) call(what string, do func(context.Context, *buckets) (any, error)) {
	r.t.Helper()
	r.both(what, func(s *side) string {
		ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
		defer cancel()
		result, err := do(ctx, &s.buckets)
		if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
			return fmt.Sprint("error ", refusal.ErrorCode)
		} else if err != nil {
			return err.Error()
		}
		return fmt.Sprint(result)
	})
}

func (r *run) createBuckets() {
	config := jetstream.KeyValueConfig{
		Bucket: r.stream, History: oneOf[uint8](r, 1, 1, 2, 5),
		MaxValueSize: oneOf[int32](r, 0, 200), MaxBytes: oneOf[int64](r, 0, 0, 700),
	}
	for _, s := range r.sides {
		var err error
		s.js, err = jetstream.New(s.nc)
		s.check(err)
		s.keys, err = s.js.CreateKeyValue(r.t.Context(), config)
		s.check(err)
		s.objects, err = s.js.CreateObjectStore(r.t.Context(), jetstream.ObjectStoreConfig{Bucket: r.stream})
		s.check(err)
		s.follower, err = s.keys.WatchAll(r.t.Context(), jetstream.UpdatesOnly())
		s.check(err)
	}
	r.history = append(r.history, fmt.Sprintf("%+v", config))
}

func describeEntry(e jetstream.KeyValueEntry) string {
	if e == nil {
		return "none"
	}
	return fmt.Sprintf("%s@%d %v %.9q, %d more", e.Key(), e.Revision(), e.Operation(), e.Value(), e.Delta())
}

// write compares a call that changes a key, and what the follower gets of it.
func (r *run) write(what string, do func(context.Context, jetstream.KeyValue) error) {
	r.t.Helper()
	r.call(what, func(ctx context.Context, b *buckets) (any, error) {
		if err := do(ctx, b.keys); err != nil {
			return nil, err
		}
		select {
		case e := <-b.follower.Updates():
			return describeEntry(e), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
}

func (r *run) keyStep() {
	r.t.Helper()
	key, value := oneOf(r, "a", "b", "x.a", "x.b", "p/q=r"), fmt.Append(bytes.Repeat([]byte("v"), oneOf(r, 0, 5, 5, 90, 300)), len(r.history))
	revision := uint64(r.IntN(30))
	if e, err := r.sides[0].keys.Get(r.t.Context(), key); err == nil && r.IntN(3) > 0 {
		revision = e.Revision()
	}
	what := fmt.Sprintf(" %s, %d bytes, revision %d", key, len(value), revision)
	switch n := r.IntN(100); {
	case n < 30:
		r.write("put"+what, func(ctx context.Context, kv jetstream.KeyValue) error { return second(kv.Put(ctx, key, value)) })
	case n < 38:
		r.write("create"+what, func(ctx context.Context, kv jetstream.KeyValue) error { return second(kv.Create(ctx, key, value)) })
	case n < 48:
		r.write("update"+what, func(ctx context.Context, kv jetstream.KeyValue) error {
			return second(kv.Update(ctx, key, value, revision))
		})
	case n < 55:
		r.write("delete"+what, func(ctx context.Context, kv jetstream.KeyValue) error {
			return kv.Delete(ctx, key, jetstream.LastRevision(revision))
		})
	case n < 60:
		r.write("purge"+what, func(ctx context.Context, kv jetstream.KeyValue) error { return kv.Purge(ctx, key) })
	case n < 64:
		age := oneOf(r, -1, time.Hour)
		r.call(fmt.Sprint("purge deletes ", age), func(ctx context.Context, b *buckets) (any, error) {
			return nil, b.keys.PurgeDeletes(ctx, jetstream.DeleteMarkersOlderThan(age))
		})
	case n < 74:
		r.call("get"+what, func(ctx context.Context, b *buckets) (any, error) {
			last, err := b.keys.Get(ctx, key)
			old, other := b.keys.GetRevision(ctx, key, revision)
			return fmt.Sprint(describeEntry(last), err, describeEntry(old), other), nil
		})
	case n < 80:
		r.call("keys", func(ctx context.Context, b *buckets) (any, error) { return b.keys.Keys(ctx) })
	case n < 84:
		r.call("status", func(ctx context.Context, b *buckets) (any, error) {
			s, err := b.keys.Status(ctx)
			if err != nil {
				return nil, err
			}
			return []any{s.Values(), s.History(), s.TTL(), s.Bytes()}, nil
		})
	default:
		r.watch(oneOf(r, []string{key}, []string{">"}, []string{"x.*", "a"}))
	}
}

func second[T any](_ T, err error) error { return err }

// watch compares the first part of a watch.
func (r *run) watch(keys []string) {
	r.t.Helper()
	options := map[string]jetstream.WatchOpt{
		"last": nil, "history": jetstream.IncludeHistory(), "headers": jetstream.MetaOnly(), "resume": jetstream.ResumeFromRevision(uint64(1 + r.IntN(9))),
	}
	kind := oneOf(r, "last", "last", "history", "headers", "resume")
	r.call(fmt.Sprint("watch ", keys, " ", kind), func(ctx context.Context, b *buckets) (any, error) {
		w, err := b.keys.WatchFiltered(ctx, slices.Clone(keys), options[kind])
		if err != nil {
			return nil, err
		}
		var all []string
		for e := <-w.Updates(); e != nil; e = <-w.Updates() {
			all = append(all, describeEntry(e))
		}
		return strings.Join(all, "; "), errors.Join(ctx.Err(), w.Stop())
	})
}

func describeObject(o *jetstream.ObjectInfo, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return fmt.Sprint(o.Name, " ", o.Size, o.Chunks, " ", o.Digest, " ", o.Deleted), nil
}

func (r *run) objectStep() {
	r.t.Helper()
	name, other := oneOf(r, "a", "b", "c d"), oneOf(r, "a", "e")
	switch n := r.IntN(100); {
	case n < 40:
		content := strings.Repeat(fmt.Sprint(len(r.history)), r.IntN(100))
		r.call("put object "+name, func(ctx context.Context, b *buckets) (any, error) {
			return describeObject(b.objects.Put(ctx,
				jetstream.ObjectMeta{Name: name, Opts: &jetstream.ObjectMetaOptions{ChunkSize: 64}}, strings.NewReader(content)))
		})
	case n < 60:
		r.call("get object "+name, func(ctx context.Context, b *buckets) (any, error) { return b.objects.GetString(ctx, name) })
	case n < 72:
		r.call("delete object "+name, func(ctx context.Context, b *buckets) (any, error) { return nil, b.objects.Delete(ctx, name) })
	case n < 80:
		r.call("rename "+name+" to "+other, func(ctx context.Context, b *buckets) (any, error) {
			return nil, b.objects.UpdateMeta(ctx, name, jetstream.ObjectMeta{Name: other})
		})
	case n < 98:
		r.call("list objects", func(ctx context.Context, b *buckets) (_ any, err error) {
			list, err := b.objects.List(ctx, jetstream.ListObjectsShowDeleted())
			var all []any
			for _, o := range list {
				text, _ := describeObject(o, nil)
				all = append(all, text)
			}
			return all, err
		})
	default:
		r.call("seal", func(ctx context.Context, b *buckets) (any, error) { return nil, b.objects.Seal(ctx) })
	}
}
