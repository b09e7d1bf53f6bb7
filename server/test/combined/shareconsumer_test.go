package combined

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// shareConsumer is a worker in Kafka's protocol, with a share session for each partition. As in a real client, the sessions
// outlast a failover of the coordinator, so that the next coordinator gets late acknowledgements.
type shareConsumer struct {
	*client
	member   kafkaconn.Worker
	sessions [sharedPartitions]*shareSession // nil before the first request
}

type shareSession struct {
	kafkaconn.Worker
	conn     *kafkaConn
	leader   *broker // of conn; nil for a concurrent client
	hasEnded bool
}

func newShareConsumer(c *client) queueProtocol {
	return &shareConsumer{client: c, member: kafkaconn.Worker{Group: sharedTopic + ":" + c.role.queue, ID: "share-consumer", Topics: []string{sharedTopic}}}
}

// keepSessions turns an error into a response, because the end of a turn would otherwise close all sessions.
func keepSessions(err error) error {
	if err == nil || isMalformed(err) {
		return err
	}
	return &answerError{code: "share consumer:", text: err.Error()}
}

func (c *shareConsumer) take(count int) ([]job, error) {
	err := c.heartbeat()
	isAssigned := c.member.TopicID != [16]byte{}
	if !isAssigned {
		c.entry++
		return nil, keepSessions(cmp.Or(err, fmt.Errorf("%s has no assignment", c.member.ID)))
	}
	if !c.load.isDraining.Load() {
		err = nil // the sessions go on without the coordinator
	}
	var jobs [sharedPartitions][]job
	var errs [sharedPartitions]error
	var fetches sync.WaitGroup
	for partition := range sharedPartitions {
		errs[partition] = c.open(partition)
	}
	for partition, s := range c.sessions {
		if errs[partition] == nil {
			fetches.Go(func() { jobs[partition], errs[partition] = c.fetch(s, count) })
		}
	}
	fetches.Wait()
	if i := slices.IndexFunc(errs[:], isMalformed); i >= 0 {
		return nil, errs[i]
	}
	return slices.Concat(jobs[:]...), keepSessions(cmp.Or(err, cmp.Or(errs[:]...)))
}

func (c *shareConsumer) heartbeat() error {
	response, err := c.atCoordinator(c.member.Group, 0, c.member.Heartbeat())
	switch {
	case err == nil:
		c.member.Follow(response)
	case isStale(err):
		c.member.Epoch = 0
	case hasCode(err, notSentCode):
		c.entry++
	}
	return err
}

// open connects to the leader of a partition, unless its session goes on.
func (c *shareConsumer) open(partition int) error {
	if s := c.sessions[partition]; s != nil && !s.hasEnded {
		return nil
	}
	conn, err := c.leaderOf(partition)
	if err != nil {
		c.entry++
		return err
	}
	s := &shareSession{Worker: c.member, conn: conn}
	s.Partition = int32(partition)
	c.sessions[partition] = s
	return nil
}

// ask returns the response, or the first error code in it. The session ends unless the error leaves it usable.
func (s *shareSession) ask(request kmsg.Request) (kmsg.Response, error) {
	response, err := s.conn.exchange(request)
	s.SessionEpoch++
	if err == nil {
		err = kerr.ErrorForCode(kafkaconn.Code(response))
	}
	switch {
	case err == nil, errors.Is(err, kerr.KafkaStorageError), errors.Is(err, kerr.InvalidRecordState):
		return response, err
	case errors.Is(err, kerr.ShareSessionNotFound), errors.Is(err, kerr.InvalidShareSessionEpoch), errors.Is(err, kerr.InvalidRequest):
		err = fmt.Errorf("%w: %w", errMalformed, err)
	}
	s.hasEnded = true
	_ = s.conn.Close()
	return nil, err
}

// fetch runs concurrently for all sessions.
func (c *shareConsumer) fetch(s *shareSession, count int) (jobs []job, _ error) {
	response, err := s.ask(s.Fetch(int32(count), takeTime))
	if err != nil {
		return nil, err
	}
	p := response.(*kmsg.ShareFetchResponse).Topics[0].Partitions[0]
	var log batchReader
	if len(p.Records) > 0 {
		if err := log.add(p.Records); err != nil {
			return nil, err
		}
	}
	var acquired, offsets []int64
	for _, a := range p.AcquiredRecords {
		for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
			acquired = append(acquired, offset)
		}
	}
	for _, r := range log.records {
		offsets = append(offsets, r.Offset)
		jobs = append(jobs, job{
			Record: r, isFenced: true,
			accept: func() error {
				if !s.hasEnded {
					c.noteReply(r.ID)
				}
				return s.acknowledge(kafkaconn.Accept(r.Offset))
			},
			delay: func(choice int) {
				acks := []kafkaconn.Ack{kafkaconn.Release(r.Offset), kafkaconn.Release(r.Offset), kafkaconn.Renew(r.Offset)}
				_ = s.acknowledge(acks[choice]) // otherwise it returns after ack_wait
			},
		})
	}
	if !slices.Equal(offsets, acquired) || len(offsets) > count {
		return nil, fmt.Errorf("%w: a fetch for %d records has acquired the offsets %v, and returned %v", errMalformed, count, acquired, offsets)
	}
	return jobs, nil
}

// acknowledge returns errNothingToDo if the session has ended, or no longer holds the record.
func (s *shareSession) acknowledge(ack kafkaconn.Ack) error {
	if s.hasEnded {
		return errNothingToDo
	}
	_, err := s.ask(s.Acknowledge(ack))
	if errors.Is(err, kerr.InvalidRecordState) {
		return errNothingToDo
	}
	return keepSessions(err)
}
