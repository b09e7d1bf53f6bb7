package coordinator

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// topicName is the internal topic with the state of all groups.
const topicName = broker.GroupsTopic

const (
	// snapshotBytes is how much is written before a snapshot of all groups replaces the entries so far.
	snapshotBytes = 16 << 20
	// entryBytesMax is enough for the members of a group that reads 100,000 partitions.
	entryBytesMax = 32 << 20
)

// TopicSettings returns the settings with which __groups is created.
func TopicSettings() setting.Topic {
	set := setting.Defaults()
	set.RetentionTime = 0
	set.RetentionBytes = -1
	set.SegmentBytes = snapshotBytes
	set.MessageBytes = entryBytesMax
	return set
}

// emptyEntry changes nothing.
var emptyEntry = fmt.Appendf(nil, `{"v":%d}`, entry.Version)

// groupsStorage is a partition of __groups. It implements statelog.Storage.
type groupsStorage struct {
	broker *broker.Broker
	id     partition.ID
}

// Open implements statelog.Storage.
func (s groupsStorage) Open(ctx context.Context) (*commitlog.Partition, error) {
	t, err := s.broker.Groups().Ensure(ctx, s.id, TopicSettings())
	if err != nil {
		return nil, fmt.Errorf("open topic %s: %w", topicName, err)
	}
	p, fault := t.Partition(s.id)
	switch {
	case fault == nil:
		return p, nil
	case t.Set.Replicas > 1, fault.Code == errcode.MetadataUnavailable: // the log may be intact, here or elsewhere
		return nil, fault
	}
	return nil, fmt.Errorf("%w: %w", errUnreadable, fault)
}

// Trim implements statelog.Storage.
func (s groupsStorage) Trim(ctx context.Context, p *commitlog.Partition, before record.Offset) error {
	_, err := broker.Trim(ctx, p, before)
	return err
}

// hasSiblings reports whether __groups has several partitions.
func (s groupsStorage) hasSiblings() bool {
	t := s.broker.Groups().Topic()
	return t != nil && t.Meta.Partitions > 1
}

// renew replaces the log by an empty one. If __groups has other partitions, these must stay, so the log is only
// trimmed.
func (s groupsStorage) renew(ctx context.Context) error {
	if !s.hasSiblings() {
		_, err := s.broker.RenewInternalTopic(ctx, topicName, TopicSettings())
		return err
	}
	p, err := s.Open(ctx)
	if err != nil {
		return err
	}
	return s.Trim(ctx, p, p.HighWatermark())
}

// groupsMachine presents the groups and the transactional ids to their state log. It implements statelog.Machine.
type groupsMachine struct {
	groups       *registry
	transactions *txnrun.Runner
	log          *slog.Logger

	// Only during replay.
	states map[string]*entry.State // by group id
	ids    txnrun.Stored
}

// replay loads the transactional ids, and returns the stored state of all groups, by group id.
func (m *groupsMachine) replay(log *statelog.Log) (map[string]*entry.State, error) {
	states := make(map[string]*entry.State)
	m.states = states
	m.ids = make(txnrun.Stored)
	err := log.Replay()
	m.transactions.Load(m.ids)
	m.states = nil
	m.ids = nil
	return states, err
}

// Apply implements statelog.Machine.
func (m *groupsMachine) Apply(offset record.Offset, r *record.Record) error {
	if !txnrun.IsKey(r.Key) {
		return m.applyToGroup(offset, r)
	}
	if err := m.ids.Apply(r.Key, r.Value); err != nil {
		return fmt.Errorf("%w: record %d is not a state of a transaction: %w", errUnreadable, offset, err)
	}
	return nil
}

func (m *groupsMachine) applyToGroup(offset record.Offset, r *record.Record) error {
	var e entry.Entry
	if err := json.Unmarshal(r.Value, &e); err != nil || e.Version < 1 {
		return fmt.Errorf("%w: record %d is not an entry: %w", errUnreadable, offset, err)
	}
	if e.Version > entry.Version {
		return fmt.Errorf("read %s: record %d has version %d, and this server knows %d; start a newer server", topicName, offset, e.Version, entry.Version)
	}
	s := m.states[string(r.Key)]
	if s == nil {
		s = &entry.State{}
		m.states[string(r.Key)] = s
	}
	e.ShortenDelays(time.Until(time.UnixMilli(r.Timestamp)))
	s.Apply(e)
	return nil
}

// Damaged implements statelog.Machine.
func (m *groupsMachine) Damaged(offset record.Offset, err error) {
	m.log.Error("the state of consumer groups is damaged; groups may continue at an earlier offset, and unfinished transactions may be aborted",
		"offset", int64(offset), "err", err)
}

// Snapshot implements statelog.Machine.
func (m *groupsMachine) Snapshot() error {
	if fault := m.transactions.Snapshot(); fault != nil {
		return fault
	}
	all := m.groups.withUnfinished()
	results := make(chan *errcode.Error, len(all))
	for _, g := range all {
		g.mu.Lock()
		g.snapshotLocked(func(err *errcode.Error) { results <- err })
		g.mu.Unlock()
	}
	for range all {
		if fault := <-results; fault != nil {
			return fault
		}
	}
	return nil
}
