package combined

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// anyPartition leaves the choice of the partition to the server.
const anyPartition = -1

// newPublish adds a record with an unknown outcome to the history. Each key belongs to one partition.
func (c *client) newPublish(partition int, template model.Publish) (*model.Publish, *draft) {
	p := &template
	p.Began = time.Now()
	p.ID = int(c.load.lastID.Add(1))
	p.Offset = model.NoOffset
	p.Key = fmt.Sprintf("key%d.%d", partition, c.IntN(8))
	p.Value = noise(p.ID, 20)
	p.Headers = map[string]string{idHeader: strconv.Itoa(p.ID)}
	c.notef("record %d", p.ID)
	c.load.locked(func(h *model.History) { h.Publishes = append(h.Publishes, p) })
	return p, &draft{Write: model.Write{Record: p.Record}}
}

func (c *client) setOutcome(outcome model.Outcome, publishes ...*model.Publish) {
	c.load.locked(func(*model.History) {
		for _, p := range publishes {
			p.Outcome = outcome
			p.Ended = time.Now()
		}
	})
}

// acknowledge notes the offset of a record. A repeated publish must get the same offset.
func (c *client) acknowledge(p *model.Publish, offset int64) {
	if p.Outcome != model.Acked {
		c.load.locked(func(*model.History) { p.Offset = offset })
		c.setOutcome(model.Acked, p)
	}
	if offset != p.Offset {
		c.violatef(model.Duplicated, "record %d was acknowledged at the offsets %d and %d", p.ID, p.Offset, offset)
	}
}

// startPipelining sends several records before it reads their responses, and never retries.
func startPipelining(c *client) func() error {
	return func() (lastErr error) {
		conn := c.text()
		if conn.err != nil {
			return conn.err
		}
		pipeline := model.Publish{Pipeline: int(c.load.lastID.Add(1))}
		var sent []*model.Publish
		for range 1 + c.IntN(3) {
			p, d := c.newPublish(anyPartition, pipeline)
			conn.send(publication(sharedTopic, textHeaders(d), d.Value))
			sent = append(sent, p)
		}
		for _, p := range sent {
			response, err := conn.await("+OK")
			if err == nil {
				c.acknowledge(p, offsetIn(response.line))
			}
			if isRefusal(err) {
				c.setOutcome(model.Refused, p)
			}
			lastErr = cmp.Or(err, lastErr)
		}
		return lastErr
	}
}

// startWithIDs retries a record with a message id until it is acknowledged, and also repeats earlier records.
func startWithIDs(c *client) func() error {
	var sent []*model.Publish
	send := func(p *model.Publish) error {
		headers := map[string]string{idHeader: strconv.Itoa(p.ID), "Nats-Msg-Id": strconv.Itoa(p.ID), "Key": p.Key}
		response, err := c.text().ask(publication(sharedTopic, headers, p.Value))
		if err == nil {
			c.acknowledge(p, offsetIn(response.line))
		}
		return err
	}
	return func() error {
		if len(sent) == 0 || sent[len(sent)-1].Outcome == model.Acked {
			p, _ := c.newPublish(anyPartition, model.Publish{})
			sent = append(sent, p)
		}
		if err := send(sent[len(sent)-1]); err != nil {
			return err
		}
		return send(sent[c.IntN(len(sent))])
	}
}

// idempotentProducer keeps several batches in flight, and also repeats batches that were acknowledged.
type idempotentProducer struct {
	*client
	sequences [sharedPartitions]int32
	recent    [sharedPartitions][]sentBatch // at most rememberedBatches
}

// rememberedBatches is the number of a producer's batches that a partition recognises.
const rememberedBatches = 5

type sentBatch struct {
	request   *kmsg.ProduceRequest
	publishes []*model.Publish
}

func (b sentBatch) isPending() bool { return b.publishes[0].Outcome != model.Acked }

func startIdempotent(c *client) func() error {
	p := &idempotentProducer{client: c}
	return func() error {
		if c.producer == nil {
			response, err := c.bootstrap(&kmsg.InitProducerIDRequest{Version: 2})
			if err != nil {
				return err
			}
			c.producer = response.(*kmsg.InitProducerIDResponse)
		}
		return c.forPartitions(p.produce)
	}
}

// forPartitions visits one partition, or all of them during the draining.
func (c *client) forPartitions(visit func(partition int) error) error {
	if !c.load.isDraining.Load() {
		return visit(c.IntN(sharedPartitions))
	}
	for partition := range sharedPartitions {
		if err := visit(partition); err != nil {
			return err
		}
	}
	return nil
}

func (p *idempotentProducer) addBatch(partition int) {
	var sent sentBatch
	var drafts []*draft
	for range 1 + p.IntN(2) {
		publish, d := p.newPublish(partition, model.Publish{Pipeline: -1 - p.index})
		sent.publishes = append(sent.publishes, publish)
		drafts = append(drafts, d)
	}
	batch := encodeBatch(drafts)
	batch.SetProducer(p.producer.ProducerID, p.producer.ProducerEpoch, p.sequences[partition])
	p.sequences[partition] += int32(len(drafts))
	sent.request = kafkaconn.Produce(sharedTopic, int32(partition), batch)
	sent.request.TimeoutMillis = 3000
	recent := append(p.recent[partition], sent)
	p.recent[partition] = recent[max(0, len(recent)-rememberedBatches):]
}

func (p *idempotentProducer) produce(partition int) error {
	if !slices.ContainsFunc(p.recent[partition], sentBatch.isPending) {
		p.addBatch(partition)
		if p.oneIn(2) {
			p.addBatch(partition)
		}
	}
	firstPending := slices.IndexFunc(p.recent[partition], sentBatch.isPending)
	batches := p.recent[partition][p.IntN(firstPending+1):]
	var requests []kmsg.Request
	for _, batch := range batches {
		requests = append(requests, batch.request)
	}
	responses, err := p.atLeader(partition, requests...)
	for i, response := range responses {
		base := response.(*kmsg.ProduceResponse).Topics[0].Partitions[0].BaseOffset
		for j, publish := range batches[i].publishes {
			p.acknowledge(publish, base+int64(j))
		}
	}
	return err
}

// transactionalProducer keeps a transaction open for some turns, so that it overlaps with those of the other producer.
type transactionalProducer struct {
	*client
	requests kafkaconn.Transaction
	isReady  bool // it has an epoch in which no request has failed
	open     []*model.Publish
}

// concurrentIDPrefix begins the transactional ids for which an audit does not wait.
const concurrentIDPrefix = "producer"

func startTransactional(c *client) func() error {
	p := &transactionalProducer{client: c, requests: kafkaconn.Transaction{ID: fmt.Sprint(concurrentIDPrefix, c.index), NewEpochs: c.oneIn(2)}}
	return func() error {
		err := p.turn()
		p.isReady = err == nil
		return err
	}
}

func (p *transactionalProducer) ask(request kmsg.Request) error {
	response, err := p.atCoordinator(p.requests.ID, 1, request)
	if err == nil {
		p.requests.Follow(response)
	}
	return err
}

func (p *transactionalProducer) turn() error {
	if !p.isReady {
		p.open = nil
		if err := p.ask(p.requests.Init(transactionTimeout)); err != nil {
			return err
		}
	}
	if err := p.forPartitions(p.produce); err != nil || p.misbehaves(2) {
		return err
	}
	written := p.open
	p.open = nil
	if p.misbehaves(3) {
		return p.ask(p.requests.End(false))
	}
	p.setOutcome(model.Unknown, written...)
	err := p.ask(p.requests.End(true))
	if err == nil {
		p.setOutcome(model.Acked, written...)
	}
	return err
}

func (p *transactionalProducer) produce(partition int) error {
	if !p.requests.NewEpochs {
		if err := p.ask(p.requests.AddPartition(sharedTopic, int32(partition))); err != nil {
			return err
		}
	}
	uncommitted := model.Publish{Outcome: model.Refused, Transaction: int(p.load.lastID.Add(1))}
	if len(p.open) > 0 {
		uncommitted.Transaction = p.open[0].Transaction
	}
	publish, d := p.newPublish(partition, uncommitted)
	p.open = append(p.open, publish)
	_, err := p.atLeader(partition, p.requests.ProduceBatch(sharedTopic, int32(partition), encodeBatch([]*draft{d})))
	return err
}

func createCounter(c *call) error {
	return c.api("STREAM.CREATE.counter", object{"name": "counter", "subjects": []string{"counter.>"}, "max_msgs_per_subject": 1}, nil)
}

// startRacing updates one key with compare-and-set, in a race with the other client.
func startRacing(c *client) func() error {
	const subject = "counter.value"
	return func() error {
		var acknowledged, last int64
		c.load.locked(func(*model.History) { acknowledged = c.load.counter })
		found, err := c.library().message("counter", object{"last_by_subj": subject})
		if err != nil {
			return err
		}
		if len(found) > 0 {
			last = found[0].Offset + 1
		}
		if last < acknowledged {
			c.violatef(model.Lost, "a get returns revision %d after revision %d was acknowledged", last, acknowledged)
		}
		header := []string{"Nats-Expected-Last-Subject-Sequence", "Nats-Expected-Last-Sequence"}[c.IntN(2)]
		offset, err := c.library().publish(subject, map[string]string{header: fmt.Sprint(last)}, []byte("next"))
		if err != nil {
			return ignore(err, wrongLastSequence)
		}
		if offset != last {
			c.violatef(model.Unexpected, "an update of revision %d has become revision %d", last, offset+1)
		}
		c.load.locked(func(*model.History) { c.load.counter = max(c.load.counter, offset+1) })
		return nil
	}
}
