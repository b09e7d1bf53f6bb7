package keyplacement

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

const partitions = 64

// process returns one that has the digests of a file, and answers by a function.
func process(file string, of func(key []byte) uint32) *pluginpool.Process {
	return &pluginpool.Process{Digests: catalog.Digests{File: file},
		Assign: func(_ context.Context, _ time.Time, _ partitioning.Settings, r partitioner.AssignRequest, to []partition.ID) error {
			for i, key := range r.Keys.All() {
				to[i] = partition.ID(of(key) % partitions)
			}
			return nil
		}}
}

// upTo hashes a key up to a separator.
func upTo(separator string) func([]byte) uint32 {
	return func(key []byte) uint32 {
		key, _, _ = bytes.Cut(key, []byte(separator))
		return crc32.ChecksumIEEE(key)
	}
}

// cluster has one topic, whose reference is the file v1. Its brokers exchange samples only when a test says so.
type cluster struct {
	t       *testing.T
	store   metadata.Store
	brokers []*broker
	stored  []Entry // in the logs
}

type broker struct {
	*cluster
	data    *datadir.Dir
	set     *Set // nil: it is down
	topic   *Topic
	process *pluginpool.Process // nil: it lacks the plugin
	stop    func()
}

func newCluster(t *testing.T, reference string, processes ...*pluginpool.Process) *cluster {
	store, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "db"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	meta := catalog.Topic{
		Name: "t", ID: datadir.RandomID(), Partitions: partitions, Epochs: make([]record.Epoch, partitions),
		Plan:      partition.Plan{Kind: partition.KindCalled, Partitions: partitions, Partitioner: "p"},
		Reference: catalog.Reference{Digests: catalog.Digests{File: reference}},
	}
	err = catalog.Create(t.Context(), store, &meta)
	meta.State = catalog.Live
	if err = errors.Join(err, catalog.Update(t.Context(), store, &meta)); err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, store: store}
	for _, p := range processes {
		b := &broker{cluster: c, data: &datadir.Dir{FS: vfs.OS(), Path: t.TempDir()}, stop: func() {}}
		c.brokers = append(c.brokers, b)
		b.restart(p)
		t.Cleanup(func() { b.stop() })
	}
	return c
}

func (c *cluster) meta() *catalog.Topic {
	meta, err := catalog.Get(c.t.Context(), c.store, "t")
	if err != nil {
		c.t.Fatal(err)
	}
	return &meta
}

func (b *broker) restart(p *pluginpool.Process) {
	b.stop()
	b.process, b.set = p, New(b, b.data, slog.New(slog.DiscardHandler))
	b.topic = b.set.Serve(b.meta(), partitioning.Settings{})
	ctx, cancel := context.WithCancel(context.Background())
	var saver sync.WaitGroup
	files := &b.set.files
	saver.Go(func() { files.run(ctx) })
	b.stop = func() { cancel(); saver.Wait(); b.set = nil }
}

func (*broker) Name() string                                       { return "this broker" }
func (b *broker) Partitioner(pluginpool.ConfigID) (Plugin, bool)   { return b, b.process != nil }
func (b *broker) Metadata(context.Context) (metadata.Store, error) { return b.store, nil }
func (*broker) Use([]pluginpool.ConfigID)                          {}
func (*broker) Keep(string)                                        {}
func (*broker) Blame(error)                                        {}

func (b *broker) StoredKeys(context.Context, string) ([]Entry, bool) { return b.stored, true }
func (*broker) Flag() string                                         { return "" }

func (b *broker) Call(_ context.Context, _ time.Time, f func(*pluginpool.Process) error) error {
	return f(b.process)
}

func (b *broker) Others() map[int32]int64 {
	others := make(map[int32]int64)
	for id, other := range b.brokers {
		if other.set == nil {
			others[int32(id)] = 0
		} else if other != b {
			others[int32(id)] = 1
		}
	}
	return others
}

func (b *broker) Ask(ctx context.Context, id int32, q Question) (Answer, error) {
	if b.brokers[id].set == nil {
		return Answer{}, errors.New("it is down")
	}
	return b.brokers[id].set.Answer(ctx, q)
}

// want places a key. With a nil reason it must get the partition of the broker's process.
func (b *broker) want(key string, reason error) {
	b.t.Helper()
	var keys partition.Keys
	keys.Append([]byte(key))
	got, want := []partition.ID{0}, []partition.ID{partition.None}
	err := b.topic.Assign(b.t.Context(), time.Now(), &keys, got)
	if reason == nil {
		_ = b.process.Assign(b.t.Context(), time.Now(), partitioning.Settings{}, b.topic.request(&keys), want)
	}
	if got[0] != want[0] || keys.Len() != 1 || (err == nil) != (reason == nil) ||
		err != nil && (!errors.Is(err, reason) || err.Code != errcode.PartitionerUnavailable) {
		b.t.Fatalf("%s goes to %d, %v; want %d, %v", key, got[0], err, want[0], reason)
	}
	if _, refusing := b.set.Problems(); (len(refusing) > 0) != (reason != nil) {
		b.t.Fatalf("after %s, %v, the problems are %q", key, err, refusing)
	}
	if err != nil && !(strings.Contains(err.Text(), "restore file and configuration") && strings.Contains(err.Text(), "accept_reorder=true")) {
		b.t.Fatalf("%q does not name both ways out", err.Text())
	}
}

func TestRestartedProcessBecomesReferenceOnlyWithSameAnswers(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")))
	b := c.brokers[0]
	b.want("anna:cart", nil)
	b.restart(process("slash", upTo("/")))
	b.want("plain", errMoves)
	b.restart(process("v1", upTo("/"))) // as a plugin that reads a file of its own
	b.want("plain", errMoves)
	b.restart(process("v2", upTo(":")))
	b.want("bob:cart", nil)
	b.set.Review(t.Context(), "")
	if got := c.meta().Reference.File; got != "v2" {
		t.Errorf("the reference is %s", got)
	}
}

func TestSampleDoesNotVouchForAnotherConfiguration(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")))
	b := c.brokers[0]
	b.want("plain", nil)
	other := process("v1", upTo("/"))
	other.Digests.Config = "slash"
	b.restart(other)
	b.set.Review(t.Context(), "")
	b.want("plain", errOtherConfig)

	renamed := process("v1", upTo(":")) // as after a change of the cluster secret
	renamed.Digests.Config = "new digest"
	renamed.FormerConfigs = []string{""}
	b.restart(renamed)
	b.set.Review(t.Context(), "")
	b.want("plain", nil)
	if got := c.meta().Reference.Config; got != "new digest" {
		t.Errorf("the reference has the configuration %q", got)
	}
}

func TestKeysOfAnEarlierLineageCheckTheNextVersion(t *testing.T) {
	for _, isDown := range []bool{false, true} {
		old := process("v1", upTo(":"))
		c := newCluster(t, "v1", old)
		b := c.brokers[0]
		b.want("anna:cart", nil)
		meta := c.meta()
		meta.Reference.Since++
		if err := catalog.Update(t.Context(), c.store, meta); err != nil {
			t.Fatal(err)
		}
		if isDown {
			b.restart(old)
		}
		b.set.Serve(meta, partitioning.Settings{})
		if err := b.set.Vet(t.Context(), "p", old, process("v2", upTo("/"))); !errors.Is(err, errMoves) {
			t.Errorf("down: %t: %v", isDown, err)
		}
	}
}

func TestAnotherBrokerChecksEveryAnswerOfADifferingProcess(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")), process("slash", upTo("/")))
	c.brokers[1].want("plain", nil) // the two agree on it, so the sample cannot tell them apart
	c.brokers[1].want("anna:cart", errMoves)
	c.brokers[1].want("plain", errMoves)
	c.brokers[0].want("anna:cart", nil)
}

func TestDifferingProcessNeedsASampleOrAllBrokers(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")), process("v2", upTo(":")))
	first, second := c.brokers[0], c.brokers[1]
	first.want("anna:cart", nil)
	first.stop()
	second.want("anna:cart", errUnproven)
	first.restart(nil) // without the plugin, but with its sample
	second.want("anna:cart", nil)
	second.set.Review(t.Context(), "")
	if got := c.meta().Reference.File; got != "v2" {
		t.Errorf("the reference is %s", got)
	}
	if missing, _ := first.set.Problems(); len(missing) != 1 {
		t.Errorf("the broker without the plugin reports %q", missing)
	}
}

func TestSampleOfAnOfflineBrokerIsStillUsed(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")), process("v1", upTo(":")))
	first, second := c.brokers[0], c.brokers[1]
	first.want("anna:cart", nil)
	first.set.sendSamples(t.Context())
	first.stop()
	second.restart(process("slash", upTo("/")))
	second.want("bob", errMoves)
	second.restart(process("v2", upTo(":")))
	second.want("bob", nil)
	second.set.Review(t.Context(), "")
	if got := c.meta().Reference.File; got != "v1" || len(second.topic.entries()) != 1 {
		t.Errorf("without an answer of most brokers, the reference has become %s, and the sample %v", got, second.topic.entries())
	}
}

func TestOnlyOneOfTwoDifferingProcessesBecomesTheReference(t *testing.T) {
	c := newCluster(t, "v1", process("slash", upTo("/")), process("dash", upTo("-")))
	c.brokers[0].want("anna/cart", nil)
	c.brokers[1].want("anna/cart", errMoves) // it has not seen the change of the topic yet
}

func TestEqualFilesWithOtherAnswersAreFoundByTheExchange(t *testing.T) {
	c := newCluster(t, "v1", process("v1", func([]byte) uint32 { return 1 }), process("v1", func([]byte) uint32 { return 2 }))
	c.brokers[0].want("k", nil)
	c.brokers[1].want("k", nil)
	c.brokers[1].set.sendSamples(t.Context())
	c.brokers[0].want("k", nil)
	c.brokers[1].want("k", errMoves)
}

func TestTopicOfAnEarlierVersionGetsAReferenceAndASampleFromItsLogs(t *testing.T) {
	c := newCluster(t, "", process("v1", upTo(":")))
	b := c.brokers[0]
	c.stored = []Entry{{Key: []byte("anna:cart")}}
	b.set.Review(t.Context(), "")
	if got := c.meta().Reference.File; got != "v1" || b.set.Serve(c.meta(), partitioning.Settings{}) != b.topic {
		t.Errorf("the reference is %q, or the sample has ended", got)
	}
	b.restart(process("slash", upTo("/")))
	b.want("plain", errMoves)
}

func TestReloadsUpgradeMostBrokersBeforeTheFirstKey(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")), process("v1", upTo(":")), process("v1", upTo(":")))
	c.brokers[2].stop()
	for _, b := range c.brokers[:2] {
		next := process("v2", upTo(":"))
		if err := b.set.Vet(t.Context(), "p", b.process, next); err != nil {
			t.Fatal(err)
		}
		b.process = next
	}
	c.brokers[0].want("anna:cart", nil)
	c.brokers[1].want("bob:cart", nil)
	if got := c.meta().Reference.File; got != "v2" {
		t.Errorf("the reference is %s", got)
	}
}

func TestRepeatedKeysDoNotHideOthersFromTheSample(t *testing.T) {
	b := newCluster(t, "v1", process("v1", upTo(":"))).brokers[0]
	var keys partition.Keys
	for i := range 200 {
		keys.Append(fmt.Appendf(nil, "u%d", i/10))
	}
	if err := b.topic.Assign(t.Context(), time.Now(), &keys, make([]partition.ID, 200)); err != nil || len(b.topic.entries()) != 20 {
		t.Errorf("the sample has %d keys: %v", len(b.topic.entries()), err)
	}
}

func TestLogsCountWhenAllSamplesAreLost(t *testing.T) {
	c := newCluster(t, "v1", process("slash", upTo("/")))
	key := []byte("anna:cart")
	c.stored = []Entry{{Key: key, Partition: partition.ID(upTo(":")(key) % partitions)}}
	c.brokers[0].want("plain", errMoves)
	c.brokers[0].restart(process("v2", upTo(":")))
	c.brokers[0].want("plain", nil)
}

func TestDamagedSampleLeavesChangedProcessUnproven(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")))
	b := c.brokers[0]
	b.want("anna:cart", nil)
	path := b.set.files.path(b.topic.ID)
	b.stop()
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.restart(process("slash", upTo("/")))
	b.want("anna:cart", errUnproven)
	b.restart(process("v1", upTo(":")))
	b.want("anna:cart", nil)
}

func TestSampleIsSavedWhenTheDiskWorksAgain(t *testing.T) {
	b := newCluster(t, "v1", process("v1", upTo(":"))).brokers[0]
	folder := b.set.files.path("")
	if err := os.WriteFile(folder, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	b.want("anna:cart", nil)
	if err := os.Remove(folder); err != nil {
		t.Fatal(err)
	}
	b.restart(process("slash", upTo("/")))
	b.want("bob", errMoves)
	if err := os.WriteFile(filepath.Join(folder, "foreign.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	b.set.Retain(nil)
	b.stop()
	if left, _ := os.ReadDir(folder); len(left) != 1 || left[0].Name() != "foreign.txt" {
		t.Errorf("%v is left after the topic's deletion", left)
	}
}

func TestVetComparesWithTheKeysOfAllBrokers(t *testing.T) {
	c := newCluster(t, "v1", process("v1", upTo(":")), process("v1", upTo(":")))
	c.brokers[0].want("anna:cart", nil)
	if err := c.brokers[1].set.Vet(t.Context(), "p", nil, process("slash", upTo("/"))); !errors.Is(err, errMoves) {
		t.Errorf("other answers: %v", err)
	}
	if err := c.brokers[1].set.Vet(t.Context(), "p", nil, process("v2", upTo(":"))); err != nil {
		t.Errorf("the same answers: %v", err)
	}
}

func TestProcessThatContradictsItselfIsRefused(t *testing.T) {
	for name, every := range map[string]uint32{"within a call": 1, "between calls": 3} {
		t.Run(name, func(t *testing.T) {
			keys := uint32(0)
			b := newCluster(t, "v1", process("v1", func([]byte) uint32 { keys++; return (keys - 1) / every })).brokers[0]
			var one partition.Keys
			one.Append([]byte("k"))
			_ = b.topic.Assign(t.Context(), time.Now(), &one, []partition.ID{0})
			b.want("k", errUnsteady)
		})
	}
}

func TestSampleIsBoundedAndIndependentOfTheOrder(t *testing.T) {
	for _, width := range []int{1, 1000} {
		var all []Entry
		for i := range 2000 {
			all = append(all, Entry{Key: fmt.Appendf(nil, "%*d", width, i), Partition: partition.ID(i % partitions)})
		}
		var whole, left, right sample
		whole.merge(append(all, Entry{Key: make([]byte, keyBytesMax+1)}, Entry{Key: []byte("x"), Partition: partitions}), partitions)
		rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		left.merge(all[:700], partitions)
		right.merge(all[700:], partitions)
		left.merge(right.entries, partitions)
		if want := min(sampleKeysMax, sampleBytesMax/width+1); len(whole.entries) != want || !reflect.DeepEqual(whole.entries, left.entries) {
			t.Errorf("keys of %d bytes: the samples have %d and %d keys, want %d equal ones", width, len(whole.entries), len(left.entries), want)
		}
		if n := testing.AllocsPerRun(100, func() { whole.add(all[0].Key, all[0].Partition) }); n != 0 {
			t.Errorf("%v allocations for a key that changes nothing", n)
		}
	}
}
