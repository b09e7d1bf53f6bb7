package catalog

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// SlotsPrefix precedes a Slot. The value is the coordinator partition of its groups: their partition of the topic
// __groups. It never changes, so every broker may cache it. The groups of a slot without a key are in partition 0.
//
// A key for each group was rejected. These keys would either grow without a bound, or be deleted, and then a cached
// coordinator partition could be wrong.
const SlotsPrefix = "/homes/"

// Slot is the hash of a group's name.
type Slot uint16

// Slots is the number of slots.
const Slots = 1 << 14

// SlotOf returns the slot of a group. All groups <topic>:<queue> of one topic have the slot of StreamGroups.
func SlotOf(group string) Slot {
	if topic, _, scoped := strings.Cut(group, ":"); scoped {
		group = address.Fold(group[:len(topic)+1])
	}
	return Slot(crc32.ChecksumIEEE([]byte(group)) % Slots)
}

// StreamGroups returns a name that stands for a stream and all its consumers. stream may be the name of its topic.
func StreamGroups(stream string) string { return stream + ":" }

// transactionSlots is the number of slots that transactional ids share. Flink can make an id for each checkpoint, and
// these must not use up the slots with which new groups reach new brokers.
const transactionSlots = 64

// TransactionGroup returns the name of a group that has the slot of a transactional id.
func TransactionGroup(id string) string {
	return transactionGroup(crc32.ChecksumIEEE([]byte(id)) % transactionSlots)
}

func transactionGroup(n uint32) string { return "transactions " + strconv.Itoa(int(n)) }

// TransactionSlots returns the slots of all transactional ids. The caller must not change the slice.
var TransactionSlots = sync.OnceValue(func() (all []Slot) {
	for n := range uint32(transactionSlots) {
		all = append(all, SlotOf(transactionGroup(n)))
	}
	slices.Sort(all)
	return slices.Compact(all)
})

// ClaimTransactionSlots spreads the TransactionSlots without a coordinator partition over some partitions.
func ClaimTransactionSlots(ctx context.Context, s metadata.Store, partitions []partition.ID) error {
	limit, err := ReadLimit(ctx, s)
	if err != nil {
		return err
	}
	for {
		stored, _, err := ReadSlots(ctx, s)
		if err != nil {
			return err
		}
		var txn metadata.Txn
		for i, slot := range TransactionSlots() {
			if _, has := stored[slot]; !has && limit.hasRoom(txn, 2) {
				slot.claim(&txn, partitions[i%len(partitions)])
			}
		}
		if len(txn.Puts) == 0 {
			return nil
		}
		if _, err := s.Commit(ctx, txn); err != nil && !isConflict(err) {
			return fmt.Errorf("store the coordinator partitions of transactional ids: %w", err)
		}
	}
}

// HasTransactionSlots reports whether a coordinator partition may have transactional ids.
func HasTransactionSlots(ctx context.Context, s metadata.Store, id partition.ID) (bool, error) {
	all, _, err := ReadSlots(ctx, s)
	for _, slot := range TransactionSlots() {
		if home, ok := all[slot]; ok && home == id {
			return true, nil
		}
	}
	return false, err
}

func (s Slot) key() string { return SlotsPrefix + strconv.Itoa(int(s)) }

// claim adds the first write of the slot to a transaction.
func (s Slot) claim(txn *metadata.Txn, id partition.ID) {
	txn.Guards = append(txn.Guards, metadata.Guard{Key: s.key(), Version: metadata.Absent})
	txn.Puts = append(txn.Puts, metadata.Put{Key: s.key(), Value: strconv.AppendInt(nil, int64(id), 10)})
}

// DecodeSlot reads an entry below SlotsPrefix.
func DecodeSlot(e metadata.Entry) (Slot, partition.ID, error) {
	slot, badKey := strconv.ParseUint(strings.TrimPrefix(e.Key, SlotsPrefix), 10, 16)
	id, badValue := strconv.ParseUint(string(e.Value), 10, 16)
	if badKey != nil || badValue != nil || slot >= Slots || id >= Slots {
		return 0, 0, fmt.Errorf("read %s: %.40q is not the partition of a slot", e.Key, e.Value)
	}
	return Slot(slot), partition.ID(id), nil
}

// ReadSlots reads the coordinator partitions of all slots, and the revision at which they were read.
func ReadSlots(ctx context.Context, s metadata.Store) (map[Slot]partition.ID, metadata.Revision, error) {
	snap, err := s.List(ctx, SlotsPrefix)
	if err != nil {
		return nil, 0, fmt.Errorf("list the coordinator partitions of groups: %w", err)
	}
	all := make(map[Slot]partition.ID, len(snap.Entries))
	for _, e := range snap.Entries {
		slot, id, err := DecodeSlot(e)
		if err != nil {
			return nil, 0, err
		}
		all[slot] = id
	}
	return all, snap.Revision, nil
}

// ReadSlot reads the coordinator partition of a slot. It returns metadata.ErrNotFound if there is none yet.
func ReadSlot(ctx context.Context, s metadata.Store, slot Slot) (partition.ID, error) {
	e, err := s.Get(ctx, slot.key())
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", slot.key(), err)
	}
	_, id, err := DecodeSlot(e)
	return id, err
}

// ClaimSlot stores the coordinator partition of a slot unless it has one, and returns the one that it has then.
func ClaimSlot(ctx context.Context, s metadata.Store, slot Slot, id partition.ID) (partition.ID, error) {
	var txn metadata.Txn
	slot.claim(&txn, id)
	_, err := s.Commit(ctx, txn)
	if isConflict(err) || errors.Is(err, metadata.ErrUnknown) {
		return ReadSlot(ctx, s, slot)
	}
	return id, err
}

// PinSlots stores partition 0 as the coordinator partition of all groups and streams that have none. Those are from a
// single broker or from an earlier version. Call it before __groups gets a second partition.
func PinSlots(ctx context.Context, s metadata.Store) error {
	groups, err := Groups(ctx, s)
	if err != nil {
		return err
	}
	c, err := Load(ctx, s)
	if err != nil {
		return err
	}
	stored, _, err := ReadSlots(ctx, s)
	if err != nil {
		return err
	}
	var slots []Slot
	for _, g := range groups {
		slots = append(slots, SlotOf(g.Name))
	}
	for _, t := range c.Topics {
		if len(t.Stream) > 0 {
			slots = append(slots, SlotOf(StreamGroups(t.Name)))
		}
	}
	slices.Sort(slots)
	slots = slices.DeleteFunc(slices.Compact(slots), func(slot Slot) bool { _, has := stored[slot]; return has })
	for some := range slices.Chunk(slots, CheckpointPuts) {
		var txn metadata.Txn
		for _, slot := range some {
			slot.claim(&txn, 0)
		}
		if _, err := s.Commit(ctx, txn); err != nil {
			return fmt.Errorf("store the coordinator partitions of existing groups: %w", err)
		}
	}
	return nil
}
