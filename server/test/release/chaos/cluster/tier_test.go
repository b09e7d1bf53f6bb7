package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/s3server"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// tieredTopics has their settings.
var tieredTopics = map[string]string{
	topic:      "tier=on segment.time=3s local.time=20s local.bytes=128KiB",
	"checking": "tier=on segment.time=3s local.time=20s",
	statement:  "tier=on segment.time=2s local.bytes=0", // most faults leave a follower behind its leader's local start
}

// untiered is the other topic of the books, so transactions span both kinds.
const untiered = "savings"

// objectStore is the bucket of the tiered topics.
type objectStore struct {
	*s3server.Server
	proxy *s3server.Proxy
}

func startObjectStore(t *testing.T) objectStore {
	s := s3server.StartSeaweedFS(t)
	return objectStore{s, s.Proxy(t)}
}

func (s objectStore) env() []string {
	return append(s.proxy.Env("chaos"), "TRUNKLINE_TIER_DELETE_DELAY=18s")
}

func tierFaults() []fault {
	all := []fault{
		{"kill objects plugin", func(n *nemesis) { n.leader.Server.KillPlugin("objects", "s3", syscall.SIGKILL) }},
		{"hang objects plugin", (*nemesis).hangObjectsPlugin},
	}
	for _, o := range []outage{
		{"bucket killed", objectStore.Kill, objectStore.Restart},
		proxyOutage("bucket hangs", s3server.Faults{Hang: true}), // the writes of a killed leader can arrive late
		proxyOutage("bucket refuses", s3server.Faults{Refuse: true}),
	} {
		all = append(all,
			fault{o.name, func(n *nemesis) { n.withoutBucket(o, func() { n.hold(0, 5) }) }},
			fault{o.name + ", and a leader dies", func(n *nemesis) { n.withoutBucket(o, n.leader.Kill) }})
	}
	return all
}

// hangObjectsPlugin waits until the plugin is ready, because a first start may hang for longer than harness.Patience.
func (n *nemesis) hangObjectsPlugin() {
	testcluster.Await(n.t, "the objects plugin is ready", func() error {
		var p answer.Plugin
		if err := n.leader.Query("PLUGIN INFO objects/s3", &p); err != nil || p.State == "ready" {
			return err
		}
		return fmt.Errorf("its state is %s", p.State)
	})
	n.leader.Server.KillPlugin("objects", "s3", syscall.SIGSTOP)
}

// outage is a way in which the bucket fails.
type outage struct {
	name       string
	begin, end func(objectStore)
}

func proxyOutage(name string, faults s3server.Faults) outage {
	return outage{name, func(s objectStore) { s.proxy.Set(faults) }, func(s objectStore) { s.proxy.Set(s3server.Faults{}) }}
}

// withoutBucket requires that publishes go on during an outage, and uploads after it.
func (n *nemesis) withoutBucket(o outage, meanwhile func()) {
	n.WaitInSync(topic) // otherwise the death of a leader may leave too few replicas
	o.begin(n.objects)
	n.hold(0.5, 1.5)
	meanwhile()
	n.awaitProgress()
	if n.random.IntN(2) == 0 {
		n.StartAll()
	}
	o.end(n.objects)
	n.StartAll()
	n.awaitUploads()
}

func (n *nemesis) awaitUploads() {
	awaitTiers(n.t, n.Cluster, "uploads work", func(s *answer.Tier) bool { return s.UploadedEnd >= 0 && s.BacklogSeconds < 3 })
}

// awaitEvicted waits until each tiered partition has evicted records, and has no backlog.
func awaitEvicted(t *testing.T, c *testcluster.Cluster) {
	t.Log(awaitTiers(t, c, "records are evicted, and the backlog is empty", func(s *answer.Tier) bool { return s.LocalStart > 0 && s.BacklogBytes == 0 }))
}

// awaitTiers waits until the tiered partitions have no error and meet a condition, and describes them.
func awaitTiers(t *testing.T, c *testcluster.Cluster, what string, ok func(*answer.Tier) bool) (summary string) {
	for name := range tieredTopics {
		testcluster.Await(t, what, func() error {
			all, err := describe(c.Brokers[0], name)
			lines := ""
			for _, p := range all {
				line := fmt.Sprintf("%s/%d starts at %d: %+v", name, p.Partition, p.Start, *p.Tier)
				if p.Start > 0 || p.Tier.Error != "" || !ok(p.Tier) {
					return errors.New(line)
				}
				lines += "\n" + line
			}
			summary += lines
			return err
		})
	}
	return summary
}

// describe returns the partitions of a topic if all leaders answer.
func describe(b *testcluster.Broker, name string) ([]answer.Partition, error) {
	var info answer.Topic
	if err := b.Query("TOPIC INFO "+name, &info); err != nil {
		return nil, err
	}
	for _, p := range info.Partitions {
		if p.Extent == nil || p.Error != "" || p.Tier == nil && info.Settings["tier"] == "on" {
			return nil, fmt.Errorf("%s/%d is not described: %s", name, p.Partition, p.Reason)
		}
	}
	return info.Partitions, nil
}

func localBatches(b *testcluster.Broker, name string, partition int) (all []record.Batch) {
	stored, _ := b.Copy(name, partition)
	for rest := record.Batch(stored); len(rest) > 0; rest = rest[rest.Size():] {
		all = append(all, rest[:rest.Size()])
	}
	return all
}

// checkLocalPart returns an error unless b has all committed batches that the leader has not evicted.
func checkLocalPart(b *testcluster.Broker, name string, partition int) error {
	all, err := describe(b, name)
	if err != nil {
		return err
	}
	p := all[partition]
	next := p.Start
	if p.Tier != nil {
		next = p.Tier.LocalStart
	}
	for _, batch := range localBatches(b, name, partition) {
		if batch.BaseOffset() <= next {
			next = max(next, batch.NextOffset())
		}
	}
	if next < p.HighWatermark {
		return fmt.Errorf("broker %d lacks %s/%d@%d, below the high watermark %d", b.ID, name, partition, next, p.HighWatermark)
	}
	return nil
}

// compareOverlap compares the batches below an offset that several brokers have, byte for byte.
func compareOverlap(c *testcluster.Cluster, name string, partition int, below record.Offset) error {
	byOffset := map[record.Offset]record.Batch{}
	for _, b := range c.Brokers {
		for _, batch := range localBatches(b, name, partition) {
			for at := batch.BaseOffset(); at < min(batch.NextOffset(), below); at++ {
				if other, ok := byOffset[at]; ok && !bytes.Equal(other, batch) {
					return fmt.Errorf("broker %d has another batch at %s/%d@%d than a broker before it", b.ID, name, partition, at)
				}
				byOffset[at] = batch
			}
		}
	}
	return nil
}

// compareTiered compares the copies between the faults, because eviction would remove a difference before the end.
func (n *nemesis) compareTiered() {
	for name := range tieredTopics {
		var all []answer.Partition
		testcluster.Await(n.t, "the leaders answer", func() (err error) {
			all, err = describe(n.Brokers[0], name)
			return err
		})
		n.WaitInSync(name) // so each replica has reached these high watermarks
		for id, p := range all {
			if err := compareOverlap(n.Cluster, name, id, p.HighWatermark); err != nil {
				n.t.Errorf("the copies have diverged: %v", err)
			}
		}
	}
}

// compareCopies is Cluster.CompareCopies, but the files of a tiered partition may begin at different offsets.
func compareCopies(c *testcluster.Cluster, name string, partition int) error {
	all, err := describe(c.Brokers[0], name)
	if err != nil {
		return err
	}
	p := all[partition]
	if p.Tier == nil {
		return c.CompareCopies(name, partition)
	}
	for _, b := range c.Brokers {
		if slices.ContainsFunc(localBatches(b, name, partition), func(batch record.Batch) bool { return batch.NextOffset() > p.HighWatermark }) {
			return fmt.Errorf("broker %d has records after %s/%d@%d", b.ID, name, partition, p.HighWatermark)
		}
		if err := checkLocalPart(b, name, partition); err != nil {
			return err
		}
	}
	return compareOverlap(c, name, partition, p.HighWatermark)
}

// reread reads from random offsets that consumeRaw has passed at the same broker.
func (w *workload) reread(ctx context.Context, b *testcluster.Broker) {
	repeat(ctx, b, 1500*time.Millisecond, func(conn *testcluster.Conn) bool {
		partition := rand.IntN(partitions)
		end := w.history.reachedBy(cursor{fmt.Sprint("reader-", b.ID), partition})
		if end == 0 {
			return true
		}
		from := address{partition, rand.N(end)}
		records, err := conn.Get(topic, partition, from.offset)
		if isLoss(err) || err == nil && len(records) == 0 {
			w.t.Errorf("%s broker %d has no record at %s, after a read up to %d: %v", clock(time.Now()), b.ID, from, end, err)
		}
		for i, r := range records {
			if want := from.offset + int64(i); r.Offset != want {
				w.t.Errorf("%s %s: broker %d sent %s instead of offset %d", clock(time.Now()), pollSkip, b.ID, address{partition, r.Offset}, want)
				break
			}
		}
		w.history.addSighted(partition, records)
		return err == nil
	})
}

// isLoss reports whether a read has failed because its records are gone.
func isLoss(err error) bool {
	text := fmt.Sprint(err)
	return strings.Contains(text, "-ERR OFFSET_OUT_OF_RANGE") || strings.Contains(text, "-ERR CORRUPT")
}
