package objectstest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// largeBytes exceeds the buffers between the server and a plugin.
const largeBytes = 3<<20 + 17

var (
	always = objects.Condition{}
	absent = objects.Condition{Absent: true}
)

func testProbe(ctx context.Context, t *trial) {
	if err := objects.Probe(ctx, t.store, t.key); err != nil {
		t.Fatalf("%v", err)
	}
}

func testSizes(ctx context.Context, t *trial) {
	var versions []objects.Version
	for _, size := range []int{0, 1, 16, 16, 16, largeBytes} {
		data := random(size)
		version := t.put(ctx, t.key, data, always)
		t.expect(ctx, data, version)
		if slices.Contains(versions, version) {
			t.Fatalf("different content must have a different version; got %q twice", version)
		}
		versions = append(versions, version)
	}
}

func testRanges(ctx context.Context, t *trial) {
	for _, size := range []int64{100, 0} {
		data := random(int(size))
		version := t.put(ctx, t.key, data, always)
		for _, r := range [][2]int64{{0, 1}, {0, 100}, {0, 101}, {7, 20}, {7, objects.ToEnd}, {7, math.MaxInt64}, {99, 5}, {100, 1}, {200, objects.ToEnd}} {
			from, length := r[0], r[1]
			want := data[min(from, size):][:objects.Info{Size: size}.BodySize(from, length)]
			got, info, err := t.read(ctx, from, length)
			if err != nil || !bytes.Equal(got, want) || info.Size != size || info.Version != version {
				t.Errorf("Get(%d, %d) of %d bytes must return %d of them, and describe the whole object; got %d, %+v, %v",
					from, length, size, len(want), len(got), info, err)
			}
		}
	}
}

func testMissing(ctx context.Context, t *trial) {
	t.expectMissing(ctx)
	t.put(ctx, t.key, random(8), always)
	for range 2 {
		if err := t.store.Delete(ctx, t.key); err != nil {
			t.Fatalf("Delete must succeed, also for a missing object; got %v", err)
		}
		t.expectMissing(ctx)
	}
	if page, err := t.store.List(ctx, t.folder, "", 1); err != nil || len(page) > 0 {
		t.Fatalf("List must leave out deleted objects; got %+v, %v", page, err)
	}
}

func testConditions(ctx context.Context, t *trial) {
	refuse := func(what string, condition objects.Condition) {
		if _, err := t.store.Put(ctx, objects.NewUpload(t.key, random(8), condition)); !errors.Is(err, objects.ErrConflict) {
			t.Fatalf("Put %s must return ErrConflict; got %v", what, err)
		}
	}
	data := random(8)
	first := t.put(ctx, t.key, random(8), absent)
	second := t.put(ctx, t.key, data, objects.Condition{Version: first})
	refuse("of an existing key that has to be absent", absent)
	refuse("with an outdated version", objects.Condition{Version: first})
	t.expect(ctx, data, second)
	if err := t.store.Delete(ctx, t.key); err != nil {
		t.Fatalf("%v", err)
	}
	_, err := t.store.Put(ctx, objects.NewUpload(t.key, data, objects.Condition{Version: second}))
	if err == nil { // see objects.Condition
		return
	}
	if !errors.Is(err, objects.ErrConflict) {
		t.Fatalf("Put with the version of a deleted object must return ErrConflict; got %v", err)
	}
	t.expectMissing(ctx)
	t.put(ctx, t.key, data, absent)
}

// testRace accepts any error of the losers, because S3 asks some of them to retry.
func testRace(ctx context.Context, t *trial) {
	const writers = 4
	stores := []objects.Store{t.store, t.open(t.TB)}
	condition := absent
	began := time.Now()
	for round := range 8 {
		if round >= 2 && time.Since(began) > 5*time.Second { // some services make each loser wait for seconds
			return
		}
		var contents [writers][]byte
		var versions [writers]objects.Version
		var errs [writers]error
		var puts sync.WaitGroup
		for i := range writers {
			contents[i] = random(16)
			puts.Go(func() { versions[i], errs[i] = stores[i%2].Put(ctx, objects.NewUpload(t.key, contents[i], condition)) })
		}
		puts.Wait()
		winner := slices.Index(errs[:], nil)
		if winner < 0 || slices.Contains(errs[winner+1:], nil) {
			t.Fatalf("exactly one Put with the condition %+v must succeed, also between processes; got %v", condition, errs)
		}
		t.expect(ctx, contents[winner], versions[winner])
		condition = objects.Condition{Version: versions[winner]}
	}
}

func testBadBodies(ctx context.Context, t *trial) {
	data := random(8)
	version := t.put(ctx, t.key, data, always)
	for what, spoil := range map[string]func(*objects.Upload){
		"has another MD5 sum": func(u *objects.Upload) { u.MD5[0]++ },
		"ends early":          func(u *objects.Upload) { u.Body = io.LimitReader(u.Body, u.Size/2) },
	} {
		upload := objects.NewUpload(t.key, random(100_000), always)
		spoil(&upload)
		if _, err := t.store.Put(ctx, upload); err == nil {
			t.Fatalf("Put of a body that %s must fail", what)
		}
		t.expect(ctx, data, version)
	}
}

func testOverwrite(ctx context.Context, t *trial) {
	data := random(largeBytes)
	t.put(ctx, t.key, data, always)
	body, _, err := t.store.Get(ctx, t.key, 0, objects.ToEnd)
	if err != nil {
		t.Fatalf("%v", err)
	}
	defer func() { _ = body.Close() }() // only read
	t.put(ctx, t.key, random(largeBytes), always)
	got, err := io.ReadAll(body)
	if !bytes.HasPrefix(data, got) || err == nil && len(got) < len(data) {
		t.Fatalf("the body of a replaced object must go on with the old content, or fail; got %d bytes, %v", len(got), err)
	}
}

func testList(ctx context.Context, t *trial) {
	names := []string{"0/a", "0/b", "1/a", "1/c/d", "10/a", "2/a", "B", "a-1", "a.1", "a1", "a_1"}
	for _, name := range slices.Backward(names) {
		t.put(ctx, t.folder+name, []byte(name), always)
	}
	for _, prefix := range []string{"", "1", "1/", "a1", "none/"} {
		for _, after := range []string{"", "0/a", "0/b", "1/a", "1/b", "1/c/d", "1/zz", "a-1", "a1", "z"} {
			want := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name <= after || !strings.HasPrefix(name, prefix) })
			for _, limit := range []int{2, objects.ListMax} {
				page := want[:min(limit, len(want))]
				if got := t.listNames(ctx, prefix, after, limit); !slices.Equal(got, page) {
					t.Errorf("List(%q, %q, %d) must return %q; got %q", prefix, after, limit, page, got)
				}
			}
		}
	}
}

// listNames lists within t.folder, where the content of each object is its name.
func (t *trial) listNames(ctx context.Context, prefix, after string, limit int) (names []string) {
	if after != "" {
		after = t.folder + after
	}
	page, err := t.store.List(ctx, t.folder+prefix, after, limit)
	if err != nil {
		t.Fatalf("%v", err)
	}
	for _, info := range page {
		name := strings.TrimPrefix(info.Key, t.folder)
		if info.Size != int64(len(name)) || !isRecent(info) {
			t.Fatalf("List must return the size and time of each object; got %+v", info)
		}
		names = append(names, name)
	}
	return names
}

func testUnread(ctx context.Context, t *trial) {
	data := random(largeBytes)
	version := t.put(ctx, t.key, data, always)
	for range 20 {
		body, _, err := t.store.Get(ctx, t.key, 0, objects.ToEnd)
		if err != nil {
			t.Fatalf("Get must work while other bodies are open; got %v", err)
		}
		defer func() { _ = body.Close() }() // only read
	}
	t.expect(ctx, data, version)
}

func testContext(ctx context.Context, t *trial) {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, putErr := t.store.Put(ended, objects.NewUpload(t.key, random(8), always))
	_, _, getErr := t.read(ended, 0, objects.ToEnd)
	_, listErr := t.store.List(ended, t.folder, "", 1)
	for call, err := range map[string]error{"Put": putErr, "Get": getErr, "List": listErr, "Delete": t.store.Delete(ended, t.key)} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s must return the error of its context; got %v", call, err)
		}
	}
}
