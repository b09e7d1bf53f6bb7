package testcluster

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Retry calls try until it returns nil or harness.Patience has passed. It returns the last error.
func Retry(try func() error) error {
	for end := time.Now().Add(harness.Patience); ; <-time.After(50 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// Await works like Retry, but an error fails the test.
func Await(t testing.TB, what string, try func() error) {
	t.Helper()
	if err := Retry(try); err != nil {
		t.Fatalf("not within %s: %s: %v", harness.Patience, what, err)
	}
}

// WaitConnected waits until each broker is connected to the others and to ZooKeeper. It returns the controller.
func (c *Cluster) WaitConnected() (controller *Broker) {
	c.t.Helper()
	if c.Options.Alone {
		return c.Brokers[0]
	}
	type member struct{ State string }
	for _, b := range c.Brokers {
		Await(c.t, fmt.Sprintf("broker %d is connected", b.ID), func() error {
			var info struct {
				Controller    int
				MetadataError string `json:"metadata_error"`
				Brokers       []member
			}
			if err := b.Query("CLUSTER INFO", &info); err != nil {
				return err
			}
			if !slices.ContainsFunc(c.Brokers, func(b *Broker) bool { return b.ID == info.Controller }) ||
				info.MetadataError != "" || !slices.Equal(info.Brokers, slices.Repeat([]member{{"running"}}, len(c.Brokers))) {
				return fmt.Errorf("%+v", info)
			}
			controller = c.Broker(info.Controller)
			return nil
		})
	}
	return controller
}

// CreateTopic creates a topic and waits until all its replicas are in sync.
func (c *Cluster) CreateTopic(topic, settings string) {
	c.t.Helper()
	Await(c.t, "the topic is created", func() error {
		if a := c.Brokers[0].Ask("TOPIC CREATE " + topic + " " + settings); a.Outcome != Acked && !strings.Contains(a.Line, "EXISTS") {
			return fmt.Errorf("%q", a.Line)
		}
		return nil
	})
	c.WaitInSync(topic)
}

// Partition is a partition in the answer to METADATA.
type Partition struct {
	Leader, Epoch int
	Replicas, ISR []int
	Error, Reason string
}

// Partitions returns the broker's view of a topic.
func (b *Broker) Partitions(topic string) ([]Partition, error) {
	var m struct {
		Topics []struct{ Partitions []Partition }
	}
	if err := b.Query("METADATA "+topic, &m); err != nil {
		return nil, err
	}
	if len(m.Topics) != 1 || len(m.Topics[0].Partitions) == 0 {
		return nil, fmt.Errorf("broker %d has no topic %s", b.ID, topic)
	}
	return m.Topics[0].Partitions, nil
}

// WaitFor waits until every partition of a topic meets a condition in the broker's view, and returns the partitions.
func (b *Broker) WaitFor(topic, what string, ok func(Partition) bool) (all []Partition) {
	b.t.Helper()
	Await(b.t, what, func() (err error) {
		if all, err = b.Partitions(topic); slices.ContainsFunc(all, func(p Partition) bool { return !ok(p) }) {
			return fmt.Errorf("broker %d reports %+v", b.ID, all)
		}
		return err
	})
	return all
}

// WaitReplicated waits until all replicas are in sync, including those of the consumer groups.
func (c *Cluster) WaitReplicated() {
	c.t.Helper()
	for _, b := range c.Brokers {
		Await(c.t, fmt.Sprintf("broker %d reports all replicas in sync", b.ID), func() error {
			var info struct {
				Offline         []any
				UnderReplicated []any `json:"under_replicated"`
			}
			err := b.Query("CLUSTER INFO", &info)
			if err == nil && len(info.Offline)+len(info.UnderReplicated) > 0 {
				err = fmt.Errorf("%+v", info)
			}
			return err
		})
	}
}

// SlowDisks returns the ids of the brokers whose disks the cluster avoids.
func (b *Broker) SlowDisks() (ids []int, _ error) {
	var info struct {
		Brokers []struct {
			ID       int
			SlowDisk bool `json:"slow_disk"`
		}
	}
	err := b.Query("CLUSTER INFO", &info)
	for _, one := range info.Brokers {
		if one.SlowDisk {
			ids = append(ids, one.ID)
		}
	}
	return ids, err
}

// WaitInSync waits until each broker reports a leader and a complete ISR for every partition, and returns them.
func (c *Cluster) WaitInSync(topic string) (all []Partition) {
	c.t.Helper()
	for _, b := range c.Brokers {
		all = b.WaitFor(topic, "all replicas are in sync", func(p Partition) bool {
			return p.Leader > 0 && p.Error == "" && len(p.ISR) == len(p.Replicas)
		})
	}
	return all
}

// ReadAll reads a partition through the broker, from offset 0 to the high watermark. It retries after errors.
func (b *Broker) ReadAll(topic string, partition int) (all []Record) {
	b.t.Helper()
	var next int64
	Await(b.t, fmt.Sprintf("%s/%d is read at broker %d", topic, partition, b.ID), func() error {
		c, err := b.Dial()
		if err != nil {
			return err
		}
		defer c.Close()
		for {
			records, err := c.Get(topic, partition, next)
			if len(records) == 0 || err != nil {
				return err
			}
			all, next = append(all, records...), records[len(records)-1].Offset+1
		}
	})
	return all
}

// Dir returns the directory of the broker's replica of a partition.
func (b *Broker) Dir(topic string, partition int) string {
	return filepath.Join(b.Data, "logs", fmt.Sprintf("%s-%d", topic, partition))
}

// Copy reads the broker's segment files of a partition. It returns the valid batches and their records, which must not
// be compressed.
func (b *Broker) Copy(topic string, partition int) (batches []byte, records []Record) {
	dir := b.Dir(topic, partition)
	entries, _ := b.Files().ReadDir(dir) // the broker may have no replica
	var it codec.Reader
	defer it.Close()
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".log" {
			continue
		}
		rest, _ := vfs.ReadWhole(b.Files(), filepath.Join(dir, e.Name()), 1<<31) // a running broker may have deleted it
		for {
			size, err := record.SizeOf(rest)
			if err != nil || size > len(rest) || record.Batch(rest[:size]).Check() != nil {
				break
			}
			var r record.Record
			it.Reset(rest[:size], record.BatchBytesMax)
			for offset, ok := it.Next(&r); ok; offset, ok = it.Next(&r) {
				records = append(records, Record{int64(offset), string(r.Value)})
			}
			batches, rest = append(batches, rest[:size]...), rest[size:]
		}
	}
	return batches, records
}

// CompareCopies returns an error unless all replicas have the same batches of a partition, byte for byte, and the other
// brokers have none.
func (c *Cluster) CompareCopies(topic string, partition int) error {
	all, err := c.Brokers[0].Partitions(topic)
	if err != nil {
		return err
	}
	replicas := all[partition].Replicas
	first, _ := c.Broker(replicas[0]).Copy(topic, partition)
	for _, b := range c.Brokers {
		other, _ := b.Copy(topic, partition)
		if isReplica := slices.Contains(replicas, b.ID); isReplica && !bytes.Equal(first, other) || !isReplica && len(other) > 0 {
			return fmt.Errorf("%s/%d has the replicas %v; the first has %d bytes, and broker %d has %d",
				topic, partition, replicas, len(first), b.ID, len(other))
		}
	}
	return nil
}
