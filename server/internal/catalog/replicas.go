package catalog

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// IsReplicated reports whether the partition has or had several replicas. Otherwise its leader has never changed, and an
// incarnation matters only if it is withdrawn.
func (a Assignment) IsReplicated() bool { return len(a.Replicas) > 1 || a.Shrunk }

// Goal returns the replicas after the pending move, or the present ones.
func (a Assignment) Goal() []int32 {
	if a.Target != nil {
		return a.Target
	}
	return a.Replicas
}

// WithTarget begins a move, or changes the target of the pending one.
func (a Assignment) WithTarget(to []int32) Assignment {
	switch {
	case slices.Equal(to, a.Replicas) && len(a.Adding) == 0:
		a.Target = nil
		a.Origin = nil
	case a.Target == nil:
		a.Target = to
		a.Origin = a.Replicas
	default:
		a.Target = to
	}
	return a
}

// InSyncBrokers returns the brokers that have all committed records, in the order of the replicas. They need not run.
func (a Assignment) InSyncBrokers() []int32 {
	return slices.DeleteFunc(slices.Clone(a.Replicas), func(id int32) bool {
		return !slices.ContainsFunc(a.ISR, func(one InSync) bool { return one.Broker == id && one.Incarnation > 0 })
	})
}

// IsInDoubt reports whether the only replica is from an older copy of its directory, and so must not be served.
func (a Assignment) IsInDoubt() bool {
	return len(a.Replicas) == 1 && !a.Shrunk && len(a.InSyncBrokers()) == 0
}

// Withdrawn returns the assignment after a broker's log may have lost records. An only replica stays the leader, so
// that requests reach it and get the reason.
func (a Assignment) Withdrawn(broker int32) Assignment {
	if a.IsReplicated() {
		return a.WithState(a.State().Withdraw(broker))
	}
	a.ISR = []InSync{{Broker: broker}}
	return a
}

// State returns the assignment for the state machine.
func (a Assignment) State() replica.Assignment {
	s := replica.Assignment{Version: int64(a.Version), Epoch: a.Epoch, Replicas: a.Replicas, Adding: a.Adding, Unclean: a.Unclean}
	s.Target = a.Target
	s.Removed = a.Removed
	if a.Early != 0 {
		s.Early = time.UnixMilli(a.Early)
	}
	if a.Leader != NoBroker {
		s.Leader = replica.Incarnation{Broker: a.Leader, Number: a.Incarnation}
	}
	for _, one := range a.ISR {
		s.InSync = append(s.InSync, replica.Incarnation{Broker: one.Broker, Number: one.Incarnation})
	}
	return s
}

// WithState returns the assignment with another state and the same version.
func (a Assignment) WithState(s replica.Assignment) Assignment {
	a.Shrunk = a.IsReplicated() && len(s.Replicas) == 1
	a.Target = s.Target
	a.Removed = s.Removed
	if a.Target == nil {
		a.Origin = nil
	}
	a.Epoch = s.Epoch
	a.Replicas = s.Replicas
	a.Adding = s.Adding
	a.Unclean = s.Unclean
	a.Leader = s.Leader.Broker
	a.Incarnation = s.Leader.Number
	if !s.HasLeader() {
		a.Leader = NoBroker
	} else {
		a.Recovering = false
	}
	if !s.Early.IsZero() {
		a.Early = s.Early.UnixMilli()
	}
	a.ISR = make([]InSync, len(s.InSync))
	for i, one := range s.InSync {
		a.ISR[i] = InSync{one.Broker, one.Number}
	}
	return a
}

// StoredPart is an assignment as the metadata store has it, in a form that brokers send to each other.
type StoredPart struct {
	Key      string            `json:"key"`
	Value    json.RawMessage   `json:"value"`
	Version  metadata.Version  `json:"version"`
	Revision metadata.Revision `json:"revision"`
}

// Stored encodes the assignment, including the fields of later versions.
func (a Assignment) Stored(id PartID) (StoredPart, error) {
	text, err := a.text()
	return StoredPart{partKey(id.TopicID, id.Partition), text, a.Version, a.Revision}, err
}

// Decode is the inverse of Assignment.Stored.
func (s StoredPart) Decode() (PartID, Assignment, error) {
	return DecodePart(metadata.Event{Entry: metadata.Entry{Key: s.Key, Value: s.Value, Version: s.Version, Revision: s.Revision}})
}

// PartChange replaces an assignment.
type PartChange struct {
	ID      PartID
	Next    Assignment            // with the version that it replaces
	Current []replica.Incarnation // their brokers must not have registered again
}

// IsFencedBy reports whether the change can never be made, because one of the brokers has registered again.
func (c *PartChange) IsFencedBy(brokers []Broker) bool {
	return slices.ContainsFunc(c.Current, func(one replica.Incarnation) bool {
		return !slices.ContainsFunc(brokers, func(b Broker) bool { return b.ID == one.Broker && int64(b.Version) == one.Number })
	})
}

// PartChangesMax is the number of changes in a transaction that stays below partsBytes.
const PartChangesMax = 200

// ChangeParts makes changes of different partitions in one transaction, and sets their new versions. Its errors are
// those of metadata.Store.Commit. Limit.Changes says how many fit.
func ChangeParts(ctx context.Context, s metadata.Store, changes []PartChange) error {
	var t metadata.Txn
	current := make(map[int32]int64)
	for i := range changes {
		c := &changes[i]
		text, err := c.Next.text()
		if err != nil {
			return fmt.Errorf("encode an assignment: %w", err)
		}
		key := partKey(c.ID.TopicID, c.ID.Partition)
		t.Guards = append(t.Guards, metadata.Guard{Key: key, Version: c.Next.Version})
		t.Puts = append(t.Puts, metadata.Put{Key: key, Value: text})
		for _, one := range c.Current {
			if other, ok := current[one.Broker]; ok && other != one.Number {
				return &metadata.ConflictError{Key: brokerKey(one.Broker)}
			}
			current[one.Broker] = one.Number
		}
	}
	for id, incarnation := range current {
		t.Guards = append(t.Guards, metadata.Guard{Key: brokerKey(id), Version: metadata.Version(incarnation)})
	}
	revision, err := s.Commit(ctx, t)
	if err != nil {
		return err
	}
	for i := range changes {
		changes[i].Next.written(revision)
	}
	return nil
}

// IsReplicaChange reports whether a transaction is one of ChangeParts for registered brokers, which changes no topic.
func IsReplicaChange(t metadata.Txn) bool {
	isOtherKey := func(p metadata.Put) bool { return !strings.HasPrefix(p.Key, PartsPrefix) }
	isBroker := func(g metadata.Guard) bool { return strings.HasPrefix(g.Key, brokersPrefix) }
	return len(t.Deletes) == 0 && !slices.ContainsFunc(t.Puts, isOtherKey) && slices.ContainsFunc(t.Guards, isBroker)
}

// CheckPart returns nil if an assignment still has a version. A read would not show that, because a server of the store
// that is cut off can answer it.
func CheckPart(ctx context.Context, s metadata.Store, id PartID, version metadata.Version) error {
	_, err := s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: partKey(id.TopicID, id.Partition), Version: version}}})
	return err
}

func (a *Assignment) written(revision metadata.Revision) {
	a.Version = a.Version + 1
	a.Revision = revision
}

// Withdrawals returns the changes after which no log of a broker counts as in sync. It leaves out topics in memory,
// which begin empty at each start.
func Withdrawals(ctx context.Context, s metadata.Store, broker int32) (changes []PartChange, _ error) {
	contents, err := Load(ctx, s)
	if err != nil {
		return nil, err
	}
	parts, err := AllParts(ctx, s)
	for _, t := range contents.Topics {
		for i, a := range parts[t.ID] {
			if t.Store() != "memory" && slices.Contains(a.InSyncBrokers(), broker) {
				changes = append(changes, PartChange{ID: PartID{t.ID, i}, Next: a.Withdrawn(broker)})
			}
		}
	}
	return changes, err
}
