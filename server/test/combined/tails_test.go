package combined

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// tail is a concurrent client that reads all partitions without a group.
type tail struct {
	*client
	next [sharedPartitions]int64
}

// following returns a role whose clients must each get all records.
func following(name string, start func(*tail) func() error) *role {
	finished := func(c *call, log model.Log) error {
		missing := 2 * len(slices.Concat(log...))
		c.workload.locked(func(h *model.History) {
			for _, read := range h.Reads {
				if strings.HasPrefix(read.Reader, name) {
					missing -= len(read.Records)
				}
			}
		})
		if missing > 0 {
			return fmt.Errorf("%d deliveries are missing", missing)
		}
		return nil
	}
	return &role{name: name, finished: finished, start: func(c *client) func() error { return start(&tail{client: c}) }}
}

// noteRead adds a read to the history, and returns the offset at which the next read begins.
func (c *client) noteRead(read model.Read) int64 {
	read.Reader = c.name()
	c.load.locked(func(h *model.History) { h.Reads = append(h.Reads, read) })
	if len(read.Records) == 0 {
		return read.From
	}
	return read.Records[len(read.Records)-1].Offset + 1
}

// getFrom reads at most count records of a partition.
func (c *client) getFrom(partition int, from int64, count int) (_ []model.Record, next int64, _ error) {
	began := time.Now()
	records, err := c.getSome(fmt.Sprintf("%s/%d@%d", sharedTopic, partition, from), count)
	read := model.Read{Span: since(began), Partition: partition, From: from, Records: records, IsToEnd: err == nil && len(records) < count}
	return records, c.noteRead(read), err
}

func partitionIn(address string) int {
	_, rest, _ := strings.Cut(address, "/")
	digits, _, _ := strings.Cut(rest, "@")
	return int(number(digits))
}

func startPolling(t *tail) func() error {
	poll := func(partition int) (err error) {
		_, t.next[partition], err = t.getFrom(partition, t.next[partition], allRecords)
		return err
	}
	return func() error { return t.forPartitions(poll) }
}

// startSubscriber subscribes once for each connection. The subscriptions must continue by themselves after a failover.
func startSubscriber(t *tail) func() error {
	var subscribed *textConn
	return func() error {
		conn := t.text()
		if conn != subscribed {
			subscribed = conn
			for partition, next := range t.next {
				conn.send(fmt.Sprintf("SUB %s/%d@%d %[2]d", sharedTopic, partition, next))
			}
		}
		conn.send("PING")
		for conn.err == nil {
			f, err := conn.readFrame()
			switch verb := f.word(0); {
			case err != nil || verb == "PONG":
				return err
			case verb == "-ERR" && f.word(1) != "ASYNC":
				return errors.New(f.line)
			case verb == "HMSG":
				partition := partitionIn(f.word(1))
				records := []model.Record{decodeText(offsetIn(f.line), f.header, f.body)}
				t.next[partition] = t.noteRead(model.Read{Partition: partition, From: t.next[partition], Records: records})
			}
		}
		return conn.err
	}
}

// startFetcher waits at the end of a partition with read_committed, so it gets records as early as the server allows.
func startFetcher(t *tail) func() error {
	var positions [sharedPartitions]int64 // unlike next, these pass markers and aborted records
	fetch := func(partition int) error {
		request := kafkaconn.Fetch(sharedTopic, int32(partition), positions[partition])
		request.IsolationLevel = 1
		request.MaxWaitMillis = 20
		responses, err := t.atLeader(partition, request)
		if err != nil {
			return err
		}
		part := responses[0].(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if len(part.RecordBatches) == 0 {
			return errNothingToDo
		}
		log := batchReader{next: positions[partition], aborted: part.AbortedTransactions}
		err = log.add(part.RecordBatches)
		positions[partition] = log.next
		t.next[partition] = t.noteRead(model.Read{Partition: partition, From: t.next[partition], Records: log.records})
		return err
	}
	fetchAll := func(partition int) (err error) {
		for err == nil {
			err = fetch(partition)
		}
		return ignoreIdle(err)
	}
	return func() error { return t.forPartitions(fetchAll) }
}
