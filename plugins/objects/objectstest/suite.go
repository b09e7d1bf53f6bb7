// Package objectstest contains the conformance tests for objects plugins. An implementation must pass them directly,
// through gRPC, and as a process. Each case uses a random folder below objects.ProbePrefix, and empties it again.
package objectstest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// TB is the part of *testing.T that the tests use.
type TB interface {
	Helper()
	Context() context.Context
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Cleanup(f func())
}

// Open returns a store that ends with the test. All stores of one case have the same objects, as those of brokers do.
type Open func(t TB) objects.Store

// Case is one thing that the server relies on.
type Case struct {
	Name string
	Run  func(t TB, open Open)
}

// Run runs every case on t. To run them separately, range over Cases.
func Run(t TB, open Open) {
	for _, c := range Cases() {
		t.Logf("%s", c.Name)
		c.Run(t, open)
	}
}

// Cases returns the suite.
func Cases() []Case {
	return []Case{
		newCase("passes the server's probe", testProbe),
		newCase("objects of all sizes are read back", testSizes),
		newCase("ranges end with the object", testRanges),
		newCase("missing objects are reported, and can be deleted", testMissing),
		newCase("conditions hold or nothing happens", testConditions),
		newCase("one of several conditional writers wins", testRace),
		newCase("a wrong or broken body stores nothing", testBadBodies),
		newCase("a body never mixes two versions", testOverwrite),
		newCase("lists are ordered, bounded and complete", testList),
		newCase("unread bodies delay no other call", testUnread),
		newCase("an ended context is respected", testContext),
	}
}

// patience limits one case. It is long, because speed is not tested.
const patience = 2 * time.Minute

// trial is one run of a case.
type trial struct {
	TB
	open   Open
	store  objects.Store
	folder string // ends with a slash
	key    string // in folder
}

func newCase(name string, test func(context.Context, *trial)) Case {
	return Case{name, func(tb TB, open Open) {
		ctx, cancel := context.WithTimeout(tb.Context(), patience)
		defer cancel()
		folder := objects.ProbePrefix + "test-" + rand.Text() + "/"
		t := &trial{TB: tb, open: open, store: open(tb), folder: folder, key: folder + "a.b/C_d-1"}
		defer t.clean(ctx)
		test(ctx, t)
	}}
}

func (t *trial) clean(ctx context.Context) {
	page, err := t.store.List(ctx, t.folder, "", objects.ListMax)
	for _, info := range page {
		if strings.HasPrefix(info.Key, t.folder) {
			err = errors.Join(err, t.store.Delete(ctx, info.Key))
		}
	}
	if err != nil {
		t.Errorf("remove the objects of the case: %v", err)
	}
}

func (t *trial) put(ctx context.Context, key string, data []byte, condition objects.Condition) objects.Version {
	t.Helper()
	version, err := t.store.Put(ctx, objects.NewUpload(key, data, condition))
	if err != nil || version == "" {
		t.Fatalf("Put of %d bytes with the condition %+v must return a version; got %q, %v", len(data), condition, version, err)
	}
	return version
}

func (t *trial) read(ctx context.Context, from, length int64) ([]byte, objects.Info, error) {
	body, info, err := t.store.Get(ctx, t.key, from, length)
	if err != nil {
		return nil, info, err
	}
	data, err := io.ReadAll(body)
	return data, info, errors.Join(err, body.Close())
}

// expect checks the object of t.key.
func (t *trial) expect(ctx context.Context, want []byte, version objects.Version) {
	t.Helper()
	data, info, err := t.read(ctx, 0, objects.ToEnd)
	if err != nil || !bytes.Equal(data, want) {
		t.Fatalf("Get must return the %d bytes of the last successful Put; got %d others, %v", len(want), len(data), err)
	}
	if info.Key != t.key || info.Size != int64(len(want)) || info.Version != version || !isRecent(info) {
		t.Fatalf("Get must return the key, the size %d, the version %q and the time of the Put; got %+v", len(want), version, info)
	}
}

func isRecent(info objects.Info) bool { return time.Since(info.Modified).Abs() < time.Hour }

func (t *trial) expectMissing(ctx context.Context) {
	t.Helper()
	if _, _, err := t.read(ctx, 0, objects.ToEnd); !errors.Is(err, objects.ErrMissing) {
		t.Fatalf("Get of a key without an object must return ErrMissing; got %v", err)
	}
}

func random(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.Read(data) // cannot fail
	return data
}
