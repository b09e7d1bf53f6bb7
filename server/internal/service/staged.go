package service

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Staged is a transaction that is only in the memory of its client's broker until Commit. So it delays no reader, and
// needs no closing. The goroutine that publishes uses it, and drops it after any error.
type Staged struct {
	caller   *Caller
	groups   GroupStager
	holder   *Holder
	isNamed  bool   // the client has the id and the serial
	rules    uint64 // version of the permissions at the beginning
	bytes    int
	bytesMax int

	topics     map[string]*stagedTopic // by id
	partitions []*stagedPartition      // in the order of their first records
	recorded   recordedMessages
	positions  map[groupGeneration][]group.Position
	acks       map[string][]jetstream.Delivery // by group
}

type stagedTopic struct {
	first      *broker.Topic // the version for its first record
	usesName   bool          // a record was sent to the topic's name
	usesPlan   bool          // a key has chosen a partition
	partitions map[partition.ID]*stagedPartition
}

type groupGeneration struct {
	group      string
	generation group.Generation
}

// Estimates of the memory, without names and records.
const stagedPartitionBytes, stagedGroupBytes, stagedItemBytes = 512, 256, 128

// Bytes returns the memory of the transaction.
func (s *Staged) Bytes() int { return s.bytes }

func (s *Staged) grow(bytes int) *errcode.Error {
	s.bytes += bytes
	if s.bytes > s.bytesMax {
		return errcode.New(errcode.TooLarge, fmt.Sprintf("the transaction exceeds limits.pending of %d bytes", s.bytesMax), "split it, or raise that limit")
	}
	return nil
}

// NotInTransaction returns the refusal of something that a transaction cannot include.
func NotInTransaction(what, hint string) *errcode.Error {
	return errcode.New(errcode.NotSupported, what+" cannot be part of a transaction", hint)
}

// Publish works like Route.Place, and keeps a copy of the message.
func (s *Staged) Publish(ctx context.Context, r Route, addr *address.Address, m *Message) (*handle.Partition, *errcode.Error) {
	if name := jetstream.ConditionHeader(&m.Record); name != nil {
		return nil, NotInTransaction(fmt.Sprintf("a record with the header %s", errcode.Clip(name)), "leave the header out")
	}
	if r.topic != nil {
		if _, err := s.addTopic(r.topic); err != nil {
			return nil, err
		}
	}
	forSubscribers := m.Live
	m.Live = nil
	to, refusal := r.Place(ctx, addr, m)
	if refusal != nil {
		return nil, refusal.Err
	}
	t, err := s.addTopic(to.topic)
	if err := cmp.Or(err, to.checkRecord(m)); err != nil {
		return nil, err
	}
	t.usesPlan = t.usesPlan || addr.Partition == partition.None && m.Record.Key != nil
	bytes := s.addPartition(t, to.Partition.Name.ID).append(&m.Record)
	if r.recorded {
		bytes += s.recorded.add(t, forSubscribers, m.Record.Key)
	} else {
		t.usesName = true
	}
	return to.Partition, s.grow(bytes)
}

func (s *Staged) addTopic(t *broker.Topic) (*stagedTopic, *errcode.Error) {
	if known := s.topics[t.Meta.ID]; known != nil {
		return known, nil
	}
	added := &stagedTopic{first: t, partitions: make(map[partition.ID]*stagedPartition)}
	s.topics[t.Meta.ID] = added
	return added, t.CheckTransactions()
}

func (s *Staged) addPartition(t *stagedTopic, id partition.ID) *stagedPartition {
	p := t.partitions[id]
	if p == nil {
		p = &stagedPartition{topic: t.first, id: id}
		t.partitions[id] = p
		s.partitions = append(s.partitions, p)
		s.bytes += stagedPartitionBytes
	}
	return p
}

// AddPositions stages the positions of a member.
func (s *Staged) AddPositions(r MemberCommit) *errcode.Error {
	if err := s.groups.CheckPositions(r); err != nil {
		return err
	}
	key := groupGeneration{r.Group, r.Generation}
	s.positions[key] = append(s.positions[key], r.Positions...)
	bytes := stagedGroupBytes + len(r.Group)
	for _, p := range r.Positions {
		bytes += stagedItemBytes + len(p.Topic)
	}
	return s.grow(bytes)
}

// AddAck stages a message to the reply subject of a delivery.
func (s *Staged) AddAck(subject, payload []byte) *errcode.Error {
	d, err := s.groups.CheckAck(subject, payload)
	if err != nil {
		return err
	}
	s.acks[d.Group] = append(s.acks[d.Group], d)
	return s.grow(stagedItemBytes + len(subject))
}

// recheck applies the present permissions and settings to the records. The groups check their own changes.
func (s *Staged) recheck(routes Resolver) *errcode.Error {
	c := s.caller
	hasNewRules := c.svc.changes.count.Load() != s.rules
	for _, staged := range s.topics {
		t := c.broker.Topics().ByID(staged.first.Meta.ID)
		switch {
		case t == nil:
			return errcode.New(errcode.TopicDeleted, fmt.Sprintf("topic %s was deleted", c.mention(staged.first)), "create it, and run the transaction again")
		case staged.usesPlan && t.Meta.Plan.Version != staged.first.Meta.Plan.Version:
			return errcode.New(errcode.PlanStale, fmt.Sprintf("topic %s has a new plan for the partitions of keys", c.mention(t)), runAgain)
		case hasNewRules || t != staged.first:
			if err := s.recheckTopic(staged, t); err != nil {
				return err
			}
		}
	}
	for m := range s.recorded.all() {
		if hasNewRules || m.topic.first.Current() != m.topic.first {
			if err := s.recheckSubject(routes, &m); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Staged) recheckTopic(staged *stagedTopic, t *broker.Topic) *errcode.Error {
	if staged.usesName {
		if err := s.caller.Authorize(Produce, written(t.Meta.Name, t)...); err != nil {
			return err
		}
	}
	var r record.Record
	for _, p := range staged.partitions {
		for _, b := range p.batches {
			records := record.NewIterator(b)
			for _, ok := records.Next(&r); ok; _, ok = records.Next(&r) {
				if err := s.caller.checkRecord(t, &r, r.Timestamp); err != nil { // the time was checked on arrival
					return err
				}
			}
		}
	}
	return nil
}

func (s *Staged) recheckSubject(routes Resolver, m *RecordedMessage) *errcode.Error {
	r, err := routes.Resolve(m.Subject)
	if err != nil {
		return err
	}
	if !r.recorded || r.topic.Meta.ID != m.topic.first.Meta.ID {
		return errcode.New(errcode.TransactionAborted,
			fmt.Sprintf("topic %s does not record %s any more", s.caller.mention(m.topic.first), errcode.Clip(m.Subject)), runAgain)
	}
	subject := m.Subject
	if r.topic.Transform != nil {
		subject, err = r.client.rename(r.topic, subject)
		if err != nil {
			return err
		}
	}
	return r.client.authorizeKey(r.topic, m.key, subject)
}
