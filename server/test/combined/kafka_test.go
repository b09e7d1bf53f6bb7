package combined

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// kafkaConn is a connection to Kafka's port.
type kafkaConn struct {
	kafkaconn.Conn
	session fetchSession
}

// ask returns the answer, or the first error code in it.
func (c *kafkaConn) ask(request kmsg.Request) (kmsg.Response, error) {
	answers, err := c.askAll(request)
	if err != nil {
		return nil, err
	}
	return answers[0], nil
}

// askAll sends requests without waiting in between, and returns their answers up to the first error.
func (c *kafkaConn) askAll(requests ...kmsg.Request) (answers []kmsg.Response, _ error) {
	timeout := time.AfterFunc(requestTimeout, func() { _ = c.Close() })
	defer timeout.Stop()
	for _, request := range requests {
		c.Send(request)
	}
	for range requests {
		answer, err := c.receive()
		if err != nil {
			return answers, err
		}
		answers = append(answers, answer)
	}
	return answers, nil
}

// exchange returns the answer even if it has error codes.
func (c *kafkaConn) exchange(request kmsg.Request) (kmsg.Response, error) {
	timeout := time.AfterFunc(requestTimeout, func() { _ = c.Close() })
	defer timeout.Stop()
	c.Send(request)
	return c.Receive()
}

func (c *kafkaConn) receive() (kmsg.Response, error) {
	answer, err := c.Receive()
	if err != nil {
		return nil, err
	}
	if code := kafkaconn.Code(answer); code != 0 {
		return nil, &answerError{
			code:     kerr.TypedErrorForCode(code).Message,
			text:     "for " + kmsg.NameForKey(answer.Key()),
			definite: code != kerr.RequestTimedOut.Code,
		}
	}
	return answer, nil
}

func (c *call) connectKafka(b *broker, preamble int) (*kafkaConn, error) {
	socket, err := c.connect(b.Kafka, preamble)
	if err != nil {
		return nil, err
	}
	conn := &kafkaConn{Conn: kafkaconn.Conn{Conn: socket}}
	for _, request := range []kmsg.Request{
		&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"},
		&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("\x00" + c.user.name + "\x00" + c.tokens[c.user])},
	} {
		if _, err := conn.ask(request); err != nil {
			return nil, notSent(err)
		}
	}
	return conn, nil
}

// bootstrap sends a request that prepares those of the step.
func (c *call) bootstrap(request kmsg.Request) (kmsg.Response, error) {
	conn, err := c.connectKafka(c.broker(), math.MaxInt)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	answer, err := conn.ask(request)
	if err != nil {
		return nil, notSent(err)
	}
	return answer, nil
}

func (c *call) kafkaLeader() (*kafkaConn, error) { return c.leaderOf(int(c.topic.id)) }

func (c *call) findLeader(partition int) (*broker, error) {
	answer, err := c.bootstrap(kafkaconn.Metadata(c.topic.name, false))
	if err != nil {
		return nil, err
	}
	all := answer.(*kmsg.MetadataResponse).Topics[0].Partitions
	if partition >= len(all) {
		return nil, notSent(fmt.Errorf("broker %d knows only %d partitions", c.broker().ID, len(all)))
	}
	leader := all[partition].Leader
	c.notef("leader %d", leader)
	return c.cluster.Broker(int(leader)), nil
}

func (c *call) listTopicsInKafka() (names []string, _ error) {
	answer, err := c.bootstrap(&kmsg.MetadataRequest{Version: 9})
	if err != nil {
		return nil, err
	}
	for _, t := range answer.(*kmsg.MetadataResponse).Topics {
		names = append(names, *t.Topic)
	}
	return names, nil
}

func (c *call) leaderOf(partition int) (*kafkaConn, error) {
	b, err := c.findLeader(partition)
	if err != nil {
		return nil, err
	}
	return reuse(c, b, "Kafka", func() (*kafkaConn, error) { return c.connectKafka(b, 2) })
}

// findCoordinator connects to the coordinator of a group (0) or a transactional id (1).
func (c *call) findCoordinator(key string, keyType int8) (*kafkaConn, error) {
	answer, err := c.bootstrap(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: key, CoordinatorType: keyType})
	if err != nil {
		return nil, err
	}
	coordinator := answer.(*kmsg.FindCoordinatorResponse).NodeID
	c.notef("coordinator %d", coordinator)
	return c.connectKafka(c.cluster.Broker(int(coordinator)), 2)
}

func produceKafka(acks int16) func(*call, []*draft) (int64, error) {
	return func(c *call, drafts []*draft) (int64, error) {
		if c.action.writer.idempotent && c.producer == nil {
			answer, err := c.bootstrap(&kmsg.InitProducerIDRequest{Version: 2})
			if err != nil {
				return 0, err
			}
			c.producer = answer.(*kmsg.InitProducerIDResponse)
		}
		batch := encodeBatch(drafts)
		if c.producer != nil {
			batch.SetProducer(c.producer.ProducerID, c.producer.ProducerEpoch, 0)
		}
		conn, err := c.kafkaLeader()
		if err != nil {
			return 0, err
		}
		request := kafkaconn.Produce(c.topic.name, c.topic.id, batch)
		request.Acks = acks
		return c.sendBatch(conn, request)
	}
}

func (c *call) sendBatch(conn *kafkaConn, request *kmsg.ProduceRequest) (int64, error) {
	request.TimeoutMillis = int32(c.cluster.Options.PublishTimeout.Milliseconds())
	answer, err := conn.ask(request)
	if err != nil {
		return 0, err
	}
	return answer.(*kmsg.ProduceResponse).Topics[0].Partitions[0].BaseOffset, nil
}

func fetchKafka(c *call) ([]model.Record, error) {
	conn, err := c.kafkaLeader()
	if err != nil {
		return nil, err
	}
	var bounds [2]int64
	for i, position := range []int64{-2, -1} { // earliest and latest
		answer, err := conn.ask(kafkaconn.ListOffsets(c.topic.name, c.topic.id, position))
		if err != nil {
			return nil, err
		}
		bounds[i] = answer.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
	}
	log := batchReader{next: bounds[0]}
	for {
		request := kafkaconn.Fetch(c.topic.name, c.topic.id, log.next)
		if c.topic.mayTransact {
			request.IsolationLevel = 1 // read_committed
		}
		answer, err := conn.ask(request)
		if err != nil {
			return nil, err
		}
		part := answer.(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if part.HighWatermark < bounds[1] {
			return nil, fmt.Errorf("%w: the log ends at %d instead of %d", errMalformed, part.HighWatermark, bounds[1])
		}
		if len(part.RecordBatches) == 0 {
			return log.records, nil
		}
		log.aborted = part.AbortedTransactions
		if err := log.add(part.RecordBatches); err != nil {
			return nil, err
		}
	}
}

// fetchPosition returns 0 for a group without a position.
func (c *kafkaConn) fetchPosition(t *topic) (int64, error) {
	topics := []kmsg.OffsetFetchRequestTopic{{Topic: t.name, Partitions: []int32{t.id}}}
	answer, err := c.ask(&kmsg.OffsetFetchRequest{Version: 7, Group: t.group(), Topics: topics, RequireStable: true})
	if err != nil {
		return 0, err
	}
	return max(answer.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset, 0), nil
}

func (c *kafkaConn) commit(t *topic, next int64) error {
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Partition: t.id, Offset: next, LeaderEpoch: -1}}
	topics := []kmsg.OffsetCommitRequestTopic{{Topic: t.name, Partitions: partitions}}
	_, err := c.ask(&kmsg.OffsetCommitRequest{Version: 8, Group: t.group(), Generation: -1, Topics: topics})
	return err
}

func encodeBatch(drafts []*draft) record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	for _, d := range drafts {
		d.Timestamp = cmp.Or(d.Timestamp, time.Now().UnixMilli())
		r := record.Record{Timestamp: d.Timestamp, Key: []byte(d.Key), Value: d.Value}
		headers := d.sentHeaders()
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			r.Headers = append(r.Headers, record.Header{Key: []byte(name), Value: []byte(headers[name])})
		}
		builder.Append(&r)
	}
	packer, err := codec.NewPacker(drafts[0].codec)
	if err != nil {
		panic(err)
	}
	batch, err := packer.Pack(builder.Finish(0, -1))
	if err != nil {
		panic(err)
	}
	return batch
}

// batchReader collects the records of consecutive fetches.
type batchReader struct {
	records []model.Record
	next    int64                // the offset to fetch; a batch may begin before it
	aborted []abortedTransaction // of this fetch, until their markers; only Kafka's clients get them
}

type abortedTransaction = kmsg.FetchResponseTopicPartitionAbortedTransaction

// skips reports whether the next batch is a marker or aborted, by the rules of Kafka's consumer.
func (b *batchReader) skips(batch record.Batch) bool {
	includes := func(a abortedTransaction) bool {
		return a.ProducerID == batch.ProducerID() && a.FirstOffset < int64(batch.NextOffset())
	}
	if !batch.Control() {
		return batch.Transactional() && slices.ContainsFunc(b.aborted, includes)
	}
	if m, err := batch.Marker(); err == nil && !m.Commit {
		b.aborted = slices.DeleteFunc(b.aborted, includes)
	}
	return true
}

func (b *batchReader) add(batches []byte) error {
	var reader codec.Reader
	defer reader.Close()
	first := b.next
	for len(batches) > 0 {
		size, err := record.SizeOf(batches)
		if err != nil || size > len(batches) {
			break // Kafka's protocol allows a partial batch at the end
		}
		batch := record.Batch(batches[:size])
		if err := batch.Check(); err != nil {
			return fmt.Errorf("%w: %w", errMalformed, err)
		}
		isSkipped := b.skips(batch)
		reader.Reset(batch, record.BatchBytesMax)
		var r record.Record
		for offset, ok := reader.Next(&r); ok; offset, ok = reader.Next(&r) {
			if int64(offset) >= first && !isSkipped {
				b.records = append(b.records, decodeRecord(int64(offset), &r))
			}
		}
		if err := reader.Err(); err != nil {
			return fmt.Errorf("%w: %w", errMalformed, err)
		}
		b.next = int64(batch.NextOffset())
		batches = batches[size:]
	}
	if b.next <= first {
		return fmt.Errorf("%w: a fetch has returned no batch after its offset", errMalformed)
	}
	return nil
}

func decodeRecord(offset int64, stored *record.Record) model.Record {
	headers := map[string]string{}
	for _, h := range stored.Headers {
		headers[string(h.Key)] = string(h.Value)
	}
	r := newRecord(offset, headers)
	r.Key = string(stored.Key)
	r.Value = slices.Clone(stored.Value)
	r.Timestamp = stored.Timestamp
	return r
}
