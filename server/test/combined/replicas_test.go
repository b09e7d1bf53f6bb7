package combined

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// storedBatch is what must be equal on all replicas that have a batch. The cleaner of each replica removes records by itself.
type storedBatch struct {
	epoch    int32
	producer int64
	next     int64
}

// storedLog is a replica as its segment files have it.
type storedLog struct {
	batches map[int64]storedBatch // by first offset
	values  map[int64]string      // by offset
	end     int64
}

func readReplica(b *broker, topic string, partition int) storedLog {
	log := storedLog{batches: map[int64]storedBatch{}, values: map[int64]string{}}
	rest, records := b.Copy(topic, partition)
	for len(rest) > 0 {
		size, _ := record.SizeOf(rest) // Copy has checked the batches
		batch := record.Batch(rest[:size])
		rest = rest[size:]
		log.end = int64(batch.NextOffset())
		if batch.Count() > 0 {
			log.batches[int64(batch.BaseOffset())] = storedBatch{int32(batch.Epoch()), batch.ProducerID(), log.end}
		}
	}
	for _, r := range records {
		log.values[r.Offset] = r.Value
	}
	return log
}

func differenceAtEqualOffsets[V comparable](first, second map[int64]V) error {
	for offset, value := range first {
		if other, exists := second[offset]; exists && other != value {
			return fmt.Errorf("offset %d has %.40v and %.40v", offset, fmt.Sprint(value), fmt.Sprint(other))
		}
	}
	return nil
}

// comparingReplicas returns a request that fails unless the replicas of each partition of a topic agree.
func comparingReplicas(topic string) func(*call) error {
	return func(c *call) error {
		for partition := range max(sharedPartitions, c.brokers) { // __groups has a partition for each broker
			var logs []storedLog
			for _, b := range c.cluster.Brokers {
				log := readReplica(b, topic, partition)
				for i, other := range logs {
					err := cmp.Or(differenceAtEqualOffsets(other.batches, log.batches), differenceAtEqualOffsets(other.values, log.values))
					if err == nil && min(log.end, other.end) > 0 && log.end != other.end {
						err = fmt.Errorf("they end at %d and %d", other.end, log.end)
					}
					if err != nil {
						return fmt.Errorf("%s/%d differs at the brokers %d and %d: %w", topic, partition, i+1, b.ID, err)
					}
				}
				logs = append(logs, log)
			}
		}
		return nil
	}
}

func (w *world) compareReplicas() {
	w.row = "comparison of replicas"
	w.insist(w.topics[0], "compare the replicas", comparingReplicas("__groups"))
	for _, t := range w.topics {
		w.insist(t, "compare the replicas", comparingReplicas(t.name))
	}
}

// shutDown stops a broker, cleanly or not.
func (w *world) shutDown(b *broker, cleanly bool) {
	if cleanly {
		b.Stop()
	} else {
		testcluster.PowerLoss(b)
	}
	w.allowLossOfMemory(&strike{fault: &fault{kills: true}})
	w.upsets++
	clear(w.pool)
}

// restart stops the topic's leader cleanly, so that it hands over and writes its checkpoints.
func restart(c *call) error {
	c.settle()
	leader := c.cluster.Brokers[c.leaderIndex(c.topic)]
	c.wakeClients()
	c.shutDown(leader, true)
	leader.Start()
	c.settle()
	return nil
}

// rebuild makes the brokers derive their state again: it cleans the logs, restarts all brokers and changes each leader.
func (w *world) rebuild() {
	w.row = "rebuild"
	w.logf(nil, w.row, "")
	for _, t := range w.topics {
		if hasCleaner(t.kind) {
			w.insist(t, "clean", clean)
		}
	}
	pause(time.Second)
	w.wakeClients()
	for _, b := range w.cluster.Brokers {
		w.shutDown(b, w.variant%3 == 0)
	}
	w.cluster.StartAll()
	w.settle()
	for _, t := range w.topics {
		t.eachPartition(func() { w.makeLeader(t, w.leaderIndex(t)+1) })
		w.insist(t, "repeat a write", func(c *call) error { return ignoreIdle(repeatWrite(c)) })
	}
}

// makeLeader moves the leadership of a topic to the broker with an index.
func (w *world) makeLeader(t *topic, index int) {
	if w.brokers == 1 || t.kind.volatile {
		return
	}
	w.insist(t, "change the leader", func(c *call) error {
		c.number = index
		return move(c)
	})
	w.settle()
}

// damaging returns an operation that damages the files of one replica while its broker is down. The replica must repair
// itself from the others, and then leads the partition.
func damaging(damage func(c *call, b *broker, segments []string) error) func(*call) error {
	return func(c *call) error {
		c.settle()
		victim := c.broker()
		c.shutDown(victim, c.number%2 == 0)
		segments := filter(scenario.SegmentsOf(victim, c.topic.name), func(path string) bool {
			data, _ := vfs.ReadFile(victim.Files(), path)
			size, err := record.SizeOf(data)
			return err == nil && size <= len(data) && record.Batch(data[:size]).Check() == nil
		})
		err := errNothingToDo
		if len(segments) > 0 {
			err = damage(c, victim, segments)
		}
		victim.Start()
		c.settle()
		readAtVictim := func(c *call) error { // another broker would read its own replica
			c.entry = victim.ID - 1
			return c.refreshModel()
		}
		if c.number/2%2 == 0 {
			c.insist(c.topic, "read the damaged log", readAtVictim)
		}
		c.makeLeader(c.topic, victim.ID-1)
		c.insist(c.topic, "read the repaired log", readAtVictim)
		c.settle()
		return err
	}
}

func deleteLog(c *call, b *broker, _ []string) error {
	return b.Files().RemoveAll(b.Dir(c.topic.name, 0))
}

func shortenSegment(_ *call, b *broker, segments []string) error {
	file, err := b.Files().Open(segments[len(segments)-1], vfs.Write)
	if err != nil {
		return err
	}
	return errors.Join(file.Truncate(scenario.InRecord/2), file.Close())
}

// corruptRecord changes a byte of the newest record that a GET must return, so that the GET discovers the damage.
func corruptRecord(c *call, b *broker, segments []string) error {
	required := c.topic.Required()
	path := segments[len(segments)-1]
	data, err := vfs.ReadFile(b.Files(), path)
	if err != nil || len(required) == 0 {
		return cmp.Or(err, errNothingToDo)
	}
	wanted := slices.Max(required)
	for at := 0; ; {
		size, err := record.SizeOf(data[at:])
		if err != nil || at+size > len(data) {
			return errNothingToDo
		}
		batch := record.Batch(data[at : at+size])
		at += size
		if int64(batch.BaseOffset()) <= wanted && wanted < int64(batch.NextOffset()) {
			scenario.FlipByte(c.t, b, path, at-1)
			return nil
		}
	}
}

// corruptCheckpoints damages the files from which a replica loads its message ids, producers and transactions.
func corruptCheckpoints(c *call, b *broker, _ []string) error {
	err := errNothingToDo
	for _, path := range scenario.Glob(b, "dedup/*/*.[01]") {
		if info, statErr := b.Files().Stat(path); statErr == nil && info.Size > 0 {
			scenario.FlipByte(c.t, b, path, c.number%int(info.Size))
			err = nil
		}
	}
	return err
}
