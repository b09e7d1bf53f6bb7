package tiercatalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memstore"
)

const (
	historyID = "11111111111111111111111111111111"
	otherID   = "22222222222222222222222222222222"
	testDelay = time.Hour
)

var (
	ownedTier = catalog.Tier{ID: historyID, Owner: "us"}

	errUnavailable = errcode.Of(errcode.StorageUnavailable)
	errUnsupported = errcode.Of(errcode.NotSupported)
	errExists      = errcode.Of(errcode.TopicExists)
	errBadSetting  = errcode.Of(errcode.BadSetting)
)

// fixture has a Tiering whose stores are in memory. The cluster has the owner "us", and the topic t with two partitions,
// which end at offset 10 in the bucket and on the disks. Another broker leads them.
type fixture struct {
	*testing.T
	*fakeHost
	tiering     *Tiering
	attachments *Attachments
	owner       *Owner
	store       *membucket.Bucket
	metadata    metadata.Store
	wait        func(time.Duration) // advances the fake clock
}

type directLink struct{}

func (directLink) Send(context.Context, []byte) error { return nil }
func (directLink) Receive(context.Context) error      { return nil }

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		h := &fakeHost{exists: true, set: setting.Defaults(), extent: Extent{End: 10}, origins: make([]datadir.Origin, 3)}
		h.set.Tier.IsOn = true
		h.set.RetentionTime = 0
		h.meta = catalog.Topic{Name: "t", ID: otherID, State: catalog.Live, Partitions: 2, Epochs: make([]record.Epoch, 2), Settings: h.set.Text()}
		h.meta.Plan = partition.Plan{Kind: partition.KindMurmur2, Partitions: 2}
		h.meta.Tier = ownedTier
		f := &fixture{T: t, fakeHost: h, store: membucket.New(), wait: func(d time.Duration) { <-time.After(d) }}
		f.metadata = memstore.NewBackend().Connect(memstore.Options{Link: directLink{}})
		f.tiering = New(Options{
			StoreOptions: StoreOptions{Store: f.store, DeleteDelay: testDelay}, Topics: h, Cluster: h, Calls: h, Directory: h,
			Metadata:  func(context.Context) (metadata.Store, error) { return f.metadata, nil },
			ClusterID: func() string { return "cluster" }, Logger: slog.New(slog.DiscardHandler),
		})
		defer f.tiering.Bucket().Close()
		h.check = f.tiering.CheckChange
		f.attachments = f.tiering.Attachments(h)
		f.owner = f.tiering.owner
		f.must(catalog.Create(f.Context(), f.metadata, &h.meta))
		f.must(catalog.TierOwner{ID: "us", Tokens: [2]string{"older", "newer"}, Version: metadata.Absent}.Write(f.Context(), f.metadata))
		_, err := f.owner.Load(f.Context())
		f.must(err)
		f.putToken("newer")
		f.putHistory(historyID, "us")
		test(f)
	})
}

// runRow runs one row of a table with its own fixture.
func runRow(t *testing.T, name string, test func(f *fixture)) {
	t.Run(name, func(t *testing.T) { withFixture(t, test) })
}

// equal compares the printed forms of two values, so that a table can give a list or a struct as text.
func equal(t testing.TB, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// wantError checks the cause of an error. With nil, it checks that there is no error.
func (f *fixture) wantError(got, want error) {
	f.Helper()
	if !errors.Is(got, want) {
		f.Errorf("got the error %v, want %v", got, want)
	}
}

// step prepares the fixture for one row.
type step = func(f *fixture)

func unchanged(*fixture) {}

func (f *fixture) putJSON(key string, value any) {
	text, err := json.Marshal(value)
	f.must(err)
	f.store.Write(key, text)
}

func (f *fixture) putToken(value string) {
	f.putJSON(tier.TokenKey("us"), token{Value: value, Changed: time.Now()})
}

// putHistory writes the description and the manifests of the topic.
func (f *fixture) putHistory(id, owner string) {
	d := DescriptionOf(&f.meta)
	d.Owner = owner
	d.Cluster = owner
	d.Settings = f.set.Text()
	f.putJSON(descriptionKey(id), d)
	for part := range partition.ID(d.Partitions) {
		m := manifest.Manifest{Owner: owner, Start: 10, End: 10}
		f.store.Write(tier.FolderOf(id, part).ManifestKey(), m.Encode())
	}
}

func (f *fixture) manifestOf(id partition.ID) *manifest.Manifest {
	text, _ := f.store.Read(tier.FolderOf(historyID, id).ManifestKey())
	m, _ := manifest.Decode(text) // a missing manifest is zero
	return &m
}

func (f *fixture) editManifest(id partition.ID, edit func(m *manifest.Manifest)) {
	m := f.manifestOf(id)
	edit(m)
	f.store.Write(tier.FolderOf(historyID, id).ManifestKey(), m.Encode())
}

// state names the state of the served topic.
func (f *fixture) state() string {
	state := map[catalog.Tier]string{ownedTier: "owned", AttachedTo(historyID): "attached", {ID: otherID, Owner: "us"}: "copy"}[f.meta.Tier]
	switch {
	case !f.exists:
		return "missing"
	case f.meta.Closed:
		return state + ", closed"
	}
	return state
}

// steps joins several steps.
func steps(all ...step) step {
	return func(f *fixture) {
		for _, one := range all {
			one(f)
		}
	}
}

func loseToken(f *fixture)      { f.putToken("unknown") }
func removeToken(f *fixture)    { f.store.Remove(tier.TokenKey("us")) }
func giveAway(f *fixture)       { f.putHistory(historyID, "them") }
func giveAwaySecond(f *fixture) { f.editManifest(1, func(m *manifest.Manifest) { m.Owner = "them" }) }
func dropTopic(f *fixture)      { f.exists = false }
func attach(f *fixture)         { f.meta.Tier = AttachedTo(historyID) }
func closeTopic(f *fixture)     { f.meta.Closed = true }
func loseControl(f *fixture)    { f.isFollower = true }
func diverge(f *fixture)        { f.syncResult.Mismatch = "other records" }
func failSync(f *fixture)       { f.syncResult.Failure = "slow bucket" }
func loseLeader(f *fixture)     { f.syncErr = io.EOF }
func goOffline(f *fixture)      { f.fault = errcode.New(errcode.StorageUnavailable, "offline", "") }

func markReleased(f *fixture) {
	for id := range partition.ID(2) {
		f.editManifest(id, func(m *manifest.Manifest) { m.Released = true })
	}
}

// restoreCopy makes the topic a copy from a backup of the history.
func restoreCopy(f *fixture) {
	f.meta.Tier.ID = otherID
	f.meta.Restored = catalog.Restored{Origin: testOrigin, OriginTier: historyID, OriginEnds: []record.Offset{10, 10}}
}

func decideDeletion(f *fixture) {
	f.must(catalog.TierDeletion{ID: historyID, Owner: "us", Version: metadata.Absent}.Write(f.Context(), f.metadata))
}

func fillStore(f *fixture) {
	f.store.Intercept(func(_ context.Context, c membucket.Call, apply func() error) error {
		if c.Op == membucket.Put {
			return objects.ErrFull
		}
		return apply()
	})
}
