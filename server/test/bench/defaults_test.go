package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Rates in records per second.
const (
	steadyRate  = 10_000_000 / driverValueBytes
	backlogRate = 100_000_000 / driverValueBytes // fixed, so that both systems have the same work
)

// defaultLoad is the load of kafka-producer-perf-test: producers with default settings, except for those below.
type defaultLoad struct {
	library    library
	partitions int
	keyed      bool
	steady     bool // sends at steadyRate instead of full speed, and times each record
	backlog    bool // meanwhile, a consumer reads another topic from the disk
	commits    commitRule
	producers  int // 0: one
	batchBytes int // Java's batch.size; 0: the default
	workers    int // Java's share consumers, which are measured in place of the producer

	topicPerTurn bool // for a producer at full speed, whose many long rounds would otherwise fill the disk
}

func (l defaultLoad) String() string {
	if l.commits == smallCommits {
		return fmt.Sprintf("%s: small transactions, %d at a time", l.library, l.producers)
	}
	text := fmt.Sprintf("%s: %d partition", l.library, l.partitions)
	if l.partitions > 1 {
		text += "s"
	}
	if l.workers > 0 {
		text += fmt.Sprintf(", %d share consumers", l.workers)
	}
	if l.keyed {
		text += ", with keys"
	}
	if l.producers > 1 {
		text += fmt.Sprintf(", %d producers", l.producers)
	}
	if l.batchBytes > 0 {
		text += fmt.Sprintf(", `batch.size=%d`", l.batchBytes)
	}
	if l.steady {
		text += ", 10 MB/s"
	}
	if l.backlog {
		text += ", while a consumer reads from disk"
	}
	if l.commits == timedCommits {
		text += ", commit every 100 ms"
	}
	return text
}

func (l defaultLoad) producerSet(address, topic string) producerSet {
	return producerSet{address: address, topic: topic, partitions: l.partitions, count: max(l.producers, 1),
		keyed: l.keyed, commits: l.commits, batchBytes: l.batchBytes}
}

// prepare creates one topic for all rounds, so that they measure logs that are already growing, unless topicPerTurn is set.
func (l defaultLoad) prepare(tb testing.TB, s logServers, d *driver, length time.Duration) turn {
	if l.workers > 0 {
		return l.prepareWorkers(tb, s, d, length)
	}
	if l.library == java && !d.warm {
		warmUpDriver(tb, s, d, 5*length)
	}
	if l.topicPerTurn {
		return l.onNewTopics(tb, s, d, length)
	}
	if l.steady {
		length *= 2 // the tail comes from rare events
	}
	producer := l.producerSet(s.kafkaAddress(), newTopic(tb, s, l.partitions))
	if l.commits == smallCommits { // the other loads have not made the JVMs compile this path
		d.open(tb, producer)
		d.sendFor(tb, 5*length)
		d.close(tb)
	}
	work := func() reading {
		if l.commits == smallCommits {
			return d.sendFor(tb, length).perTransaction(l.commits.records)
		}
		if l.steady {
			return d.send(tb, perSecond(steadyRate, length), steadyRate)
		}
		return d.sendFor(tb, length)
	}
	var old backlog
	if l.backlog {
		old = newBacklog(tb, s, length)
	}
	return func(_ int, timed func(func() reading)) {
		d.open(tb, producer)
		if l.backlog {
			old.evict(tb)
			timed(func() reading { return old.readDuring(tb, work) })
		} else {
			timed(work)
		}
		d.close(tb)
	}
}

// onNewTopics returns a turn that creates and removes its topic.
func (l defaultLoad) onNewTopics(tb testing.TB, s logServers, d *driver, length time.Duration) turn {
	return func(_ int, timed func(func() reading)) {
		topic := newName()
		s.create(tb, topic, l.partitions)
		d.open(tb, l.producerSet(s.kafkaAddress(), topic))
		d.sendFor(tb, length/10) // so that the logs are already growing
		timed(func() reading { return d.sendFor(tb, length) })
		d.close(tb)
		s.remove(tb, topic)
	}
}

// perTransaction returns a reading that counts transactions in place of records.
func (r reading) perTransaction(records int) reading {
	r.records /= records
	r.valueBytes *= records
	return r
}

// warmUpDriver gives a JVM time to compile the producer, with and without keys.
func warmUpDriver(tb testing.TB, s logServers, d *driver, length time.Duration) {
	const partitions = 12
	topic := newName()
	s.create(tb, topic, partitions)
	for _, keyed := range []bool{true, false} {
		d.open(tb, producerSet{address: s.kafkaAddress(), topic: topic, partitions: partitions, count: 1, keyed: keyed})
		d.sendFor(tb, length/2)
		d.close(tb)
	}
	s.remove(tb, topic)
	d.warm = true
}

// backlog is a topic with old records, which franz-go reads at backlogRate.
type backlog struct {
	servers logServers
	topic   string
	records int
}

func newBacklog(tb testing.TB, s logServers, length time.Duration) backlog {
	records := perSecond(backlogRate, length)
	return backlog{servers: s, topic: filledTopic(tb, s, records, driverValueBytes), records: records}
}

// evict removes the topic's segments from the page cache.
func (b backlog) evict(tb testing.TB) {
	for _, pattern := range b.servers.partitionDirs(b.topic) {
		paths, _ := filepath.Glob(pattern + "/*.log") // the pattern is valid
		if len(paths) == 0 {
			tb.Fatalf("%s has no segments", pattern)
		}
		for _, path := range paths {
			file, err := os.Open(path)
			must(tb, err)
			must(tb, errors.Join(file.Sync(), unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED), file.Close()))
		}
	}
}

// readDuring reads all records while work runs, and returns the result of work.
func (b backlog) readDuring(tb testing.TB, work func() reading) reading {
	ctx, _ := limited(tb, *roundTime)
	var consumer errgroup.Group
	consumer.Go(func() error {
		begin := time.Now()
		count := 0
		return franz(b.servers.kafkaAddress()).consume(ctx, b.topic, func([]byte) bool {
			count++
			if count%1000 == 0 {
				sleepUntil(begin.Add(time.Duration(count) * time.Second / backlogRate))
			}
			return count < b.records
		})
	})
	defer func() { must(tb, consumer.Wait()) }()
	return work()
}
