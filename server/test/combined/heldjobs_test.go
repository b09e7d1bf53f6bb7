package combined

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// holdings are the jobs that the workers of a topic keep from one step to a later step.
type holdings struct {
	shared *sharedJobs // nil: the share worker has none
	slow   *slowJob    // nil: the slow worker has none
}

func (h *holdings) drop() {
	if h.shared != nil {
		_ = h.shared.session.conn.Close()
	}
	*h = holdings{}
}

// lease is the time and the state of the cluster in which a worker got its jobs.
type lease struct {
	began   time.Time
	upsets  int
	isQuiet bool
}

func (w *world) newLease() lease { return lease{time.Now(), w.upsets, w.isCalm()} }

// isIntact reports whether nothing has disturbed the cluster since a worker got its jobs.
func (w *world) isIntact(l lease) bool { return l.isQuiet && l.upsets == w.upsets && w.isCalm() }

type sharedJobs struct {
	lease
	session *shareSession
	records map[int32][]model.Record // the jobs of each partition
}

type slowJob struct {
	lease
	delivery
}

// workInShareGroup finishes the jobs of an earlier step, or else takes new jobs with Kafka's protocol.
func workInShareGroup(c *call) error {
	t := c.topic
	if t.held.shared != nil && !c.isAllowed() {
		return errNothingToDo
	}
	if t.held.shared == nil {
		err := c.takeSharedJobs()
		if err != nil || c.number%4 > 0 {
			return err
		}
	}
	jobs := t.held.shared
	t.held.shared = nil
	defer jobs.session.conn.Close()
	for partition, records := range jobs.records {
		if err := c.finishSharedJobs(jobs, partition, records); err != nil {
			return err
		}
	}
	return nil
}

// takeSharedJobs fetches all partitions that one broker leads, in one session.
func (c *call) takeSharedJobs() error {
	t := c.topic
	lease := c.newLease()
	session, err := c.openShareSession(t.workers())
	if err != nil {
		return err
	}
	request := session.Fetch(10, takeTime)
	for id := range t.count {
		if other, _ := c.findLeader(id); other == session.leader && int32(id) != t.id {
			request.Topics[0].Partitions = append(request.Topics[0].Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: int32(id)})
		}
	}
	response, err := session.ask(request)
	if err != nil {
		return err
	}
	fetched, err := recordsByPartition(response)
	if err != nil {
		return err
	}
	for _, records := range fetched {
		for _, r := range records {
			c.notef("takes %d", r.ID)
			t.holderOf(r.ID).Deliver(r)
		}
	}
	if len(fetched) == 0 {
		return errNothingToDo
	}
	c.conns = filter(c.conns, func(other net.Conn) bool { return other != session.conn.Conn.Conn })
	t.held.shared = &sharedJobs{lease, session, fetched}
	return nil
}

// finishSharedJobs acknowledges a partition's jobs in one request, and may reject the first job. While the locks hold, the
// request must succeed, whatever has happened to single records.
func (c *call) finishSharedJobs(jobs *sharedJobs, partition int32, records []model.Record) error {
	rejects := c.number/4%4 == 0
	var acks []kafkaconn.Ack
	for _, r := range records {
		acks = append(acks, kafkaconn.Accept(r.Offset))
	}
	if rejects {
		acks[0] = kafkaconn.Reject(records[0].Offset)
	}
	jobs.session.Partition = partition
	_, err := jobs.session.ask(jobs.session.Acknowledge(acks...))
	c.notef("finishes %v, rejects %t", model.IDs(records), rejects)
	isIntact := c.isIntact(jobs.lease)
	if errors.Is(err, kerr.InvalidRecordState) && isIntact && time.Since(jobs.began) < ackWait {
		detail := fmt.Sprintf("the acknowledgement of the locked records %v was refused, so they run twice", model.IDs(records))
		c.report(c.topic, model.Violation{Symptom: model.Redelivered, Detail: detail})
	}
	for i, r := range records {
		outcome := model.Unknown
		if err == nil {
			outcome = model.Acked
		}
		c.topic.holderOf(r.ID).FinishLate(r.ID, rejects && i == 0, outcome)
	}
	if err != nil && (!isIntact || errors.Is(err, kerr.InvalidRecordState)) {
		return errNothingToDo
	}
	return err
}

// workSlowly acknowledges the job of an earlier step, or else takes a job and lets its time expire.
func workSlowly(c *call) error {
	t := c.topic
	if job := t.held.slow; job != nil {
		t.held.slow = nil
		c.notef("finishes %d", job.ID)
		_, err := c.library().request(job.reply, nil, []byte("+ACK"))
		outcome := c.outcome(err)
		if !c.isIntact(job.lease) {
			outcome = model.Unknown
		}
		t.holderOf(job.ID).FinishLate(job.ID, false, outcome)
		return err
	}
	lease := c.newLease()
	jobs, err := c.pullJobs(1)
	if err != nil {
		return err
	}
	t.held.slow = &slowJob{lease, jobs[0]}
	pause(ackWait + takeTime)
	return nil
}
