package combined

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

const partitionsMax = 3

// partitions has a model for each partition of a topic. A step uses the partition of its key, so that the writers that
// name a partition agree with those that send a key.
type partitions struct {
	*model.Topic       // the partition in use
	id           int32 // the number of that partition
	count        int
	logs         [partitionsMax]*model.Topic // also for the partitions that a procedure may add
}

func newPartitions(k *kind) partitions {
	p := partitions{count: k.firstPartitions()}
	for i := range p.logs {
		p.logs[i] = model.New(k.limits)
	}
	p.use(0)
	return p
}

func (k *kind) firstPartitions() int {
	if k.wide {
		return 2
	}
	return 1
}

func (p *partitions) use(id int32) {
	p.id = id
	p.Topic = p.logs[id]
}

// useKey selects the partition of one of the keys.
func (t *topic) useKey(key string) {
	murmur2, err := partition.NewEvaluator(partition.Plan{Kind: partition.KindMurmur2, Partitions: int32(t.count)})
	if err != nil {
		panic(err)
	}
	t.use(int32(murmur2.ForKey([]byte(t.prefix + key))))
}

// log returns the address of the partition in use.
func (t *topic) log() string { return fmt.Sprint(t.name, "/", t.id) }

// eachPartition calls visit with each partition in use.
func (p *partitions) eachPartition(visit func()) {
	defer p.use(p.id)
	for id := range int32(p.count) {
		p.use(id)
		visit()
	}
}

// holderOf returns the model that has a record. For a foreign record it returns the first model, which reports it.
func (p *partitions) holderOf(id int) *model.Topic {
	return p.logs[max(0, slices.IndexFunc(p.logs[:], func(log *model.Topic) bool { return log.Has(id) }))]
}

func (p *partitions) recordsOf(log *model.Topic, records []model.Record) []model.Record {
	return filter(records, func(r model.Record) bool { return p.holderOf(r.ID) == log })
}

// These methods take the place of those of the partition in use, because they concern all partitions.

func (p *partitions) Settle() {
	for _, log := range p.logs {
		log.Settle()
	}
}

func (p *partitions) AllowLoss() {
	for _, log := range p.logs {
		log.AllowLoss()
	}
}

func (p *partitions) Disturb(causes ...string) {
	for _, log := range p.logs {
		log.Disturb(causes...)
	}
}

func (p *partitions) Violations() (all []model.Violation) {
	for _, log := range p.logs {
		all = append(all, log.Violations()...)
	}
	return all
}

// delete notes that the topic was deleted, and that an empty topic has its name.
func (t *topic) delete(cause string) {
	for _, log := range t.logs {
		log.Delete(cause)
	}
	t.count = t.kind.firstPartitions()
	t.use(0)
	t.repeatable = nil
	t.held.drop()
	clear(t.usedRows)
}

// snapshot is the model of a topic at an earlier time.
type snapshot struct {
	count int
	logs  [partitionsMax]*model.Topic
}

func (p *partitions) snapshot() *snapshot {
	s := &snapshot{count: p.count}
	for i, log := range p.logs {
		s.logs[i] = log.Backup()
	}
	return s
}

func (p *partitions) restore(s *snapshot, cause string) {
	p.count = s.count
	for i, log := range p.logs {
		log.Restore(s.logs[i], cause)
	}
}

// addPartition moves some keys to other partitions, so it first waits for the requests in flight.
func addPartition(c *call) error {
	t := c.topic
	if t.count == partitionsMax || t.has(withImport) && t.backup != nil { // a restore would import into other partitions
		return errNothingToDo
	}
	c.settle()
	c.strikeAgain()
	count := t.count + 1
	isRefused := c.operate("add a partition", func(c *call) error {
		return c.command("TOPIC ALTER %s partitions=%d accept_reorder=true", t.name, count)
	})
	if isRefused {
		return errNothingToDo
	}
	t.count = count
	t.repeatable = nil
	c.doubtful = true // until all brokers use the new partition
	c.settle()
	if t.kind.limits.Compacted { // its logs were empty, so the step does not count for the pairs
		return errNothingToDo
	}
	return nil
}
