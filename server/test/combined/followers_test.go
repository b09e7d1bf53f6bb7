package combined

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// fetchSession is the client's side of the session of a connection, which reads one topic. Its zero value opens one.
type fetchSession struct {
	id, epoch int32
	offsets   map[int32]int64 // of the last request, by partition
}

// fetchInSession sends only the offsets that have changed, and returns the partitions that have news. The request needs
// no partitions. After an error, the connection must be closed.
func (c *kafkaConn) fetchInSession(r *kmsg.FetchRequest, offsets map[int32]int64) ([]kmsg.FetchResponseTopicPartition, error) {
	s := &c.session
	name := r.Topics[0].Topic
	r.SessionID, r.SessionEpoch = s.id, s.epoch
	r.Topics = nil
	for partition, offset := range offsets {
		if before, isKnown := s.offsets[partition]; !isKnown || before != offset {
			r.Topics = append(r.Topics, kafkaconn.Fetch(name, partition, offset).Topics...)
		}
	}
	for partition := range s.offsets {
		if _, stays := offsets[partition]; !stays {
			r.ForgottenTopics = append(r.ForgottenTopics, kmsg.FetchRequestForgottenTopic{Topic: name, Partitions: []int32{partition}})
		}
	}
	answer, err := c.ask(r)
	if hasCode(err, "FETCH_SESSION_ID_NOT_FOUND") || hasCode(err, "INVALID_FETCH_SESSION_EPOCH") {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	} else if err != nil {
		return nil, err
	}
	response := answer.(*kmsg.FetchResponse)
	if response.SessionID == 0 || s.id != 0 && response.SessionID != s.id {
		return nil, fmt.Errorf("%w: the session %d has become %d", errMalformed, s.id, response.SessionID)
	}
	*s = fetchSession{id: response.SessionID, epoch: s.epoch + 1, offsets: maps.Clone(offsets)}
	var news []kmsg.FetchResponseTopicPartition
	for _, t := range response.Topics {
		news = append(news, t.Partitions...)
	}
	for _, p := range news {
		if _, isWanted := offsets[p.Partition]; !isWanted {
			return nil, fmt.Errorf("%w: the session has no partition %d", errMalformed, p.Partition)
		}
	}
	return news, nil
}

// fetchInAnyRack keeps its rack during retries, as a real client does whose nearest broker has a fault.
func fetchInAnyRack(c *call) ([]model.Record, error) {
	return c.fetchAllInRack(c.cluster.Brokers[c.number%c.brokers])
}

func (c *call) fetchAllInRack(near *broker) ([]model.Record, error) {
	leader, err := c.kafkaLeader()
	if err != nil {
		return nil, err
	}
	answer, err := leader.ask(kafkaconn.ListOffsets(c.topic.name, c.topic.id, -2)) // earliest
	if err != nil {
		return nil, err
	}
	return c.fetchInRack(near, answer.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset)
}

// fetchInRack reads to the end of the log. It starts at the leader, which may send it to the broker in its rack.
func (c *call) fetchInRack(near *broker, from int64) ([]model.Record, error) {
	source, err := c.findLeader(int(c.topic.id))
	if err != nil {
		return nil, err
	}
	var conn *kafkaConn
	for log := (batchReader{next: from}); ; {
		if conn == nil {
			conn, err = reuse(c, source, "session of "+c.topic.name, func() (*kafkaConn, error) { return c.connectKafka(source, 2) })
			if err != nil {
				return nil, err
			}
		}
		request := kafkaconn.Fetch(c.topic.name, 0, 0)
		request.Rack = near.Rack()
		if c.topic.mayTransact {
			request.IsolationLevel = 1 // read_committed
		}
		news, err := conn.fetchInSession(request, map[int32]int64{c.topic.id: log.next})
		if err != nil || len(news) == 0 {
			return log.records, err
		}
		switch preferred := int(news[0].PreferredReadReplica); {
		case preferred == near.ID && source != near:
			c.notef("follower %d", near.ID)
			source = near
			conn = nil
		case preferred >= 0:
			return nil, fmt.Errorf("%w: broker %d sends a client in %s to broker %d", errMalformed, source.ID, near.Rack(), preferred)
		case len(news[0].RecordBatches) == 0:
			return log.records, nil
		default:
			log.aborted = news[0].AbortedTransactions
			if err := log.add(news[0].RecordBatches); err != nil {
				return nil, err
			}
		}
	}
}

// writeAndReadAtFollower connects to the follower first, so that its read begins at the moment of the acknowledgement.
func writeAndReadAtFollower(c *call) error {
	c.entry = c.leaderIndex(c.topic) + 1 + c.number%2 // the target of a fault at a follower
	c.text()
	if err := write(c); err != nil {
		return err
	}
	inRack := func(c *call) ([]model.Record, error) { return c.fetchAllInRack(c.broker()) }
	lists := []func(*call) ([]model.Record, error){getText, fetchEarliest, inRack}
	records, err := lists[c.number/6%len(lists)](c)
	if err != nil {
		return err
	}
	c.notef("broker %d has %v", c.broker().ID, model.IDs(records))
	c.topic.Read(records)
	return nil
}

// measuredBytes is the size of a record beside which the other traffic of a healthy cluster is small.
const measuredBytes = 40_000

var measuredReads = &action{
	name: "measure reads at a follower", run: measureReads, global: true, narrow: true, rare: true,
	fits: func(k *kind) bool { return isReplicated(k) && !isTiered(k) },
}

// measureReads shows that a follower reads its own replica, whatever has happened to the topic before.
func measureReads(c *call) error {
	if c.brokers == 1 {
		return errNothingToDo
	}
	c.settle()
	if c.isTieredNow(c.topic) { // an earlier step has turned tiering on, and only the leader reads evicted records
		return errNothingToDo
	}
	large := &shape{name: "measured", apply: func(_ *call, d *draft) { d.Value = noise(d.ID, measuredBytes) }}
	c.perform(step{action: writers[0], topic: c.topic, user: admin, shape: large, key: c.key, pinned: true})
	c.row = c.action.name
	var last []model.Record
	c.insist(c.topic, "find the record", func(c *call) (err error) {
		last, err = c.get(c.topic.name + "@-1")
		return err
	})
	if len(last) != 1 || len(last[0].Value) != measuredBytes { // a schedule or a bridge has written later
		return errNothingToDo
	}
	for _, reader := range offsetReaders {
		// The first attempts may meet the copies that bridges, sources and the standby make of the record.
		c.insist(c.topic, reader.name+" without the leader", func(attempt *call) error {
			attempt.number = c.number
			return attempt.readLocally(last[0], reader.read)
		})
	}
	return nil
}

// offsetReader returns at least the first record from an offset on.
type offsetReader func(c *call, from int64) ([]model.Record, error)

var offsetReaders = []struct {
	name string
	read offsetReader
}{
	{"GET", func(c *call, from int64) ([]model.Record, error) { return c.get(fmt.Sprint(c.topic.name, "@", from)) }},
	{"FETCH", func(c *call, from int64) ([]model.Record, error) { return c.fetch(fmt.Sprint(from)) }},
	{"SUB", subscribeForOne},
	{"Kafka fetch", func(c *call, from int64) ([]model.Record, error) { return c.fetchInRack(c.broker(), from) }},
}

func subscribeForOne(c *call, from int64) ([]model.Record, error) {
	c.text().send(fmt.Sprintf("SUB %s/0@%d 1", c.topic.name, from))
	f, err := c.text().await("HMSG")
	return []model.Record{decodeText(offsetIn(f.line), f.header, f.body)}, err
}

// readLocally reads a record at a follower. It fails if the leader meanwhile sends more than a tenth of the record's size.
func (c *call) readLocally(want model.Record, read offsetReader) error {
	answer, err := c.bootstrap(kafkaconn.Metadata(c.topic.name, false))
	if err != nil {
		return err
	}
	placed := answer.(*kmsg.MetadataResponse).Topics[0].Partitions[0]
	followers := filter(placed.Replicas, func(id int32) bool { return id != placed.Leader })
	leader, follower := int(placed.Leader), int(followers[c.number%len(followers)])
	c.entry = follower - 1
	sentByLeader := func() int { return c.cluster.Sent(leader, follower) + c.cluster.Sent(leader, testcluster.Clients) }
	leaderBefore, followerBefore := sentByLeader(), c.cluster.Sent(follower, testcluster.Clients)
	records, err := read(c, want.Offset)
	if err != nil {
		return err
	}
	if len(records) == 0 || records[0].ID != want.ID {
		return fmt.Errorf("broker %d has the records %v instead of %d", follower, model.IDs(records), want.ID)
	}
	byLeader, byFollower := sentByLeader()-leaderBefore, c.cluster.Sent(follower, testcluster.Clients)-followerBefore
	if byLeader > measuredBytes/10 || byFollower < measuredBytes {
		return fmt.Errorf("the leader %d has sent %d bytes, and the follower %d has sent %d", leader, byLeader, follower, byFollower)
	}
	return nil
}

// rackTail reads all partitions with read_committed, in one session for each broker.
type rackTail struct {
	*tail
	rack      string
	sources   [sharedPartitions]*broker // nil: the leader must be looked up
	positions [sharedPartitions]int64   // unlike next, these pass markers and aborted records
}

func startInRack(t *tail) func() error {
	r := &rackTail{tail: t, rack: t.broker().Rack()}
	return func() (err error) {
		for partition, source := range r.sources {
			if source == nil {
				r.sources[partition], err = r.findLeader(partition)
			}
			if err != nil {
				return err
			}
		}
		for _, b := range r.cluster.Brokers {
			if err := r.drain(b); err != nil {
				return err
			}
		}
		return nil
	}
}

// drain fetches at a broker until that has no more records. After an error, its partitions return to their leaders.
func (r *rackTail) drain(b *broker) (err error) {
	for err == nil && slices.Contains(r.sources[:], b) {
		err = r.fetchAt(b)
	}
	err = ignoreIdle(err)
	if err == nil {
		return nil
	}
	if conn := r.kafkas[b.Kafka]; conn != nil {
		_ = conn.Close()
		delete(r.kafkas, b.Kafka)
	}
	for partition, source := range r.sources {
		if source == b {
			r.sources[partition] = nil
		}
	}
	return err
}

func (r *rackTail) fetchAt(b *broker) error {
	if r.kafkas[b.Kafka] == nil {
		conn, err := r.connectKafka(b, 2)
		if err != nil {
			return err
		}
		r.kafkas[b.Kafka] = conn
	}
	offsets := map[int32]int64{}
	for partition, source := range r.sources {
		if source == b {
			offsets[int32(partition)] = r.positions[partition]
		}
	}
	request := kafkaconn.Fetch(sharedTopic, 0, 0)
	request.Rack = r.rack
	request.IsolationLevel = 1
	request.MaxWaitMillis = 20
	news, err := r.kafkas[b.Kafka].fetchInSession(request, offsets)
	if err != nil {
		return err
	}
	result := errNothingToDo
	for _, part := range news {
		partition := int(part.Partition)
		if part.PreferredReadReplica >= 0 {
			r.sources[partition] = r.cluster.Broker(int(part.PreferredReadReplica))
		} else if len(part.RecordBatches) > 0 {
			log := batchReader{next: r.positions[partition], aborted: part.AbortedTransactions}
			if err := log.add(part.RecordBatches); err != nil {
				return err
			}
			r.positions[partition] = log.next
			r.next[partition] = r.noteRead(model.Read{Partition: partition, From: r.next[partition], Records: log.records})
			result = nil
		}
	}
	return result
}
