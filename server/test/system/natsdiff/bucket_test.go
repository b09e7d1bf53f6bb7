package natsdiff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The test makes the same random nats.go calls on a key-value store and an object store of both servers.
func TestBucketsBehaveAlike(t *testing.T) {
	forSeeds(t, 8, func(r *run) {
		config := r.createBuckets()
		for range steps {
			switch n := r.IntN(100); {
			case n < 3 && r.uses.restarts:
				r.unfollow()
				r.restart()
				r.openBuckets()
			case n >= 3 && n < 8:
				r.updateKeys(&config)
			case n >= 8 && n < 11 && config.LimitMarkerTTL > 0:
				r.expireKey()
			case n < 70:
				r.keyStep()
			default:
				r.objectStep()
			}
			for _, kind := range []string{"KV_", "OBJ_"} {
				fields := []string{"state.messages", "state.first_seq", "state.last_seq", "state.num_subjects", "state.num_deleted"}
				r.converge(kind+r.stream, func(s *side) string { return s.api("STREAM.INFO."+kind+r.stream, nil, fields...) })
			}
		}
		r.call("delete", func(ctx context.Context, b *buckets) (any, error) {
			return nil, errors.Join(b.follower.Stop(), b.js.DeleteKeyValue(ctx, r.stream), b.js.DeleteObjectStore(ctx, r.stream))
		})
	})
}

// buckets are those of one side.
type buckets struct {
	js       jetstream.JetStream
	keys     jetstream.KeyValue
	objects  jetstream.ObjectStore
	follower jetstream.KeyWatcher // watches the updates of all keys
}

// call compares the result of a call of the library. Of a server's refusal it compares the number.
func (r *run) call(what string, do func(context.Context, *buckets) (any, error)) {
	r.t.Helper()
	r.both(what, func(s *side) string {
		ctx, cancel := context.WithTimeout(r.t.Context(), *patience)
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

func (r *run) createBuckets() jetstream.KeyValueConfig {
	config := jetstream.KeyValueConfig{
		Bucket: r.stream, History: oneOf[uint8](r, 1, 1, 2, 5),
		MaxValueSize: oneOf[int32](r, 0, 200), MaxBytes: oneOf[int64](r, 0, 0, 700),
	}
	if config.MaxBytes == 0 && r.IntN(2) == 0 {
		config.LimitMarkerTTL = time.Second
	}
	for _, s := range r.sides {
		js, err := jetstream.New(s.nc, jetstream.WithDefaultTimeout(harness.Patience))
		s.check(err)
		s.check(second(js.CreateKeyValue(r.t.Context(), config)))
		s.check(second(js.CreateObjectStore(r.t.Context(), jetstream.ObjectStoreConfig{Bucket: r.stream})))
	}
	r.openBuckets()
	r.history = append(r.history, fmt.Sprintf("%+v", config))
	return config
}

func (r *run) openBuckets() {
	for _, s := range r.sides {
		var err error
		s.js, err = jetstream.New(s.nc, jetstream.WithDefaultTimeout(harness.Patience))
		s.check(err)
		s.keys, err = s.js.KeyValue(r.t.Context(), r.stream)
		s.check(err)
		s.objects, err = s.js.ObjectStore(r.t.Context(), r.stream)
		s.check(err)
		s.follower, err = s.keys.WatchAll(r.t.Context(), jetstream.UpdatesOnly())
		s.check(err)
	}
}

func (r *run) unfollow() {
	for _, s := range r.sides {
		s.check(s.follower.Stop())
	}
}

// updateKeys changes the configuration of the key-value store.
func (r *run) updateKeys(config *jetstream.KeyValueConfig) {
	next := *config
	switch n := r.IntN(4); {
	case n == 0:
		next.History = oneOf[uint8](r, 1, 2, 5, 64)
	case n == 1:
		next.MaxValueSize = oneOf[int32](r, 0, 200, math.MaxInt32)
	case n == 2 && config.LimitMarkerTTL == 0: // a full store has no room for a marker
		next.MaxBytes = oneOf[int64](r, 0, 700, 1<<30)
	default:
		next.TTL = time.Duration(oneOf(r, 0, never, century))
	}
	r.call(fmt.Sprintf("update to %+v", next), func(ctx context.Context, b *buckets) (any, error) {
		if _, err := b.js.UpdateKeyValue(ctx, next); err != nil {
			return nil, err
		}
		*config = next
		return nil, nil
	})
}

// expireKey writes an entry with a TTL, and waits until the entry and its markers are gone. The revisions show how many
// markers there were. The follower leaves meanwhile, because it would miss entries on a slow machine.
func (r *run) expireKey() {
	r.unfollow()
	isPurge := r.IntN(2) == 0
	r.call(fmt.Sprint("expire a key, purge=", isPurge), func(ctx context.Context, b *buckets) (any, error) {
		if !isPurge {
			return b.keys.Create(ctx, "brief", nil, jetstream.KeyTTL(time.Second))
		}
		return nil, errors.Join(second(b.keys.Put(ctx, "brief", nil)), b.keys.Purge(ctx, "brief", jetstream.PurgeTTL(time.Second)))
	})
	for _, s := range r.sides {
		harness.Eventually(r.t, "the key has expired", func() bool {
			return s.api("STREAM.INFO.KV_"+r.stream, object{"subjects_filter": "$KV.*.brief"}, "state.subjects") == "state.subjects=<nil>"
		})
	}
	r.openBuckets()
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
	case n < 88 && r.uses.extremes:
		r.watch(append(numbered("x.%036d", oneOf(r, 40, 101, 1000)), key))
	case n < 90 && r.uses.extremes:
		r.watch([]string{"x.*", "*.a"})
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
	r.call(fmt.Sprint("watch ", abridge(fmt.Sprint(keys)), " ", kind), func(ctx context.Context, b *buckets) (any, error) {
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
