// Package catalog stores topics in the metadata store: names, ids and plans, and deleted topics that are still on disk.
// It holds no state. Each method is one guarded transaction or one read.
//
// Keys: /topics/<name> is the topic. /names/<name with . as _> prevents names that differ only in these characters.
// /tombstones/<id> is a deleted topic whose directories may still exist. /plans/floor is the highest plan version of
// all deleted topics. /users/<name> is a user with its rules, and /users/_format is written with each change of one.
// A name with @ has the key /users/_x<hexadecimal>. /tier/owner is the cluster's name in the bucket of tiered storage.
// /tier/deletions/<tier id> is a history to delete there. /tier/takeovers/<tier id> keeps two topics from taking over one.
// /tier/starts/<tier id>-<partition> is the start of a log whose manifest a full bucket has refused.
// /standby/links has the roles of the cluster towards others. /deletions/<hash> records a deleted topic, group or user.
//
// Only clusters have the others. /cluster/ has the cluster's id, level, secret and generation. /brokers/<id> is a
// broker that has joined, and /live/<id> exists while it runs. /controller names the controller.
// /homes/<slot> is the partition of __groups for some consumer groups.
// /parts/<topic id>/<partition> says which brokers have a partition; epoch and leader there count, and not the epochs of
// the topic. /marks/<generation>-<directory id> counts the changes that a broker has seen, and
// /objections/<directory id> says that it has seen newer ones. /recovery/<session> exists while it waits for a recovery.
//
// # A metadata store has limits
//
// A plugin never splits a transaction. If it describes a limit of operations, the core forms smaller ones, each with
// all its guards (limit.go); the guard of the mark takes one operation. Changes of different assignments are
// then sent concurrently. The plugin's warnings become problems in reportProblems. The etcd plugin uses one member at a
// time (etcd/link.go), and compacts etcd's history (etcd/tend.go).
package catalog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// TopicsPrefix precedes the name of a topic.
	TopicsPrefix     = "/topics/"
	namesPrefix      = "/names/"
	tombstonesPrefix = "/tombstones/"
	floorKey         = "/plans/floor"
)

// State is the state of a topic between creation and deletion.
type State string

const (
	// Creating topics may have directories made; they are not served.
	Creating State = "creating"
	// Live topics must have their directories.
	Live State = "live"
)

// Topic is a topic as metadata keeps it.
type Topic struct {
	Name       string            `json:"name"`
	ID         string            `json:"id"` // 32 hex digits
	State      State             `json:"state"`
	Partitions int32             `json:"partitions"`
	Plan       partition.Plan    `json:"plan"`
	Epochs     []record.Epoch    `json:"epochs"`             // leader epoch of each partition
	Settings   map[string]string `json:"settings,omitempty"` // in the form of setting.Topic; missing settings have their defaults
	Storage    string            `json:"storage,omitempty"`  // name of its store; see Store for empty
	Adopt      bool              `json:"adopt,omitempty"`    // while creating: the directories are moved in
	Stream     json.RawMessage   `json:"stream,omitempty"`   // configuration that JetStream's API has got; nil: the API did not create the topic
	Seal       group.Seal        `json:"seal,omitzero"`
	History
	Restored
	// Bridging is the state of the imports and exports of bridges.
	Bridging bridging.Topic `json:"bridging,omitzero"`
	// Grow is, while partitions are being added, the plan that counts once they are made. Until then those from
	// Partitions on may have directories, and are not served.
	Grow *partition.Plan `json:"grow,omitempty"`
	// Reference belongs to Plan, and GrowReference to Grow. They are empty for stated plans, and from earlier versions.
	Reference     Reference `json:"reference,omitzero"`
	GrowReference Reference `json:"grow_reference,omitzero"`
	// Creator is the broker that creates the topic, or adds partitions. Only clusters store it. The others leave that to
	// it.
	Creator *BrokerIncarnation `json:"maker,omitempty"`
	Version metadata.Version   `json:"-"`
	Parts   []Assignment       `json:"-"` // as they were when the topic was read; nil: there is no cluster
}

// History is the part of a Topic that the broker notes by itself. No setting shows it.
type History struct {
	// Early means that the number of replicas was not chosen, and that the topic gains more when that is possible.
	Early bool `json:"early,omitempty"`
	// Pinned means that a single replica was chosen, so the topic does not become Early when its server founds a cluster.
	Pinned bool `json:"pinned,omitempty"`
	// DefaultTime and DefaultBytes are the limits of retention that the topic got from topics.defaults, or empty.
	DefaultTime  string `json:"default_time,omitempty"`
	DefaultBytes string `json:"default_bytes,omitempty"`
	// Transactions is set, for good, before a log of the topic gets its first transaction.
	Transactions bool `json:"transactions,omitempty"`
	Tier         Tier `json:"tier,omitzero"`
	// Closed means that a tiered topic accepts no records, because it is changing its owner or its history. Its deletion
	// keeps that history and the local logs.
	Closed bool `json:"closed,omitempty"`
	// RetentionPaused is set by a takeover, until an operator confirms or changes the retention.
	RetentionPaused bool `json:"retention_paused,omitempty"`
}

// Restored is the part of a Topic that only a restore or a mirror sets.
type Restored struct {
	// Origin names the topic and the run of a backup that this topic was restored from; empty: none.
	Origin string `json:"origin,omitempty"`
	// TTLsFrom is the first offset at which a Nats-TTL applies, by partition.
	TTLsFrom map[partition.ID]record.Offset `json:"ttls_from,omitempty"`
	// OriginTier is the tier id that the topic had in the backup, until the restored records have become a part of that history.
	OriginTier string `json:"origin_tier,omitempty"`
	// OriginEnds has the ends of the restored records by partition, while there is an OriginTier.
	OriginEnds []record.Offset `json:"origin_ends,omitempty"`
	// Mirror is set if a mirror has created the topic.
	Mirror mirroring.State `json:"mirror,omitzero"`
}

// Digests identify the file and the configuration of a plugin.
type Digests struct {
	File   string `json:"file"`             // SHA-256, or "included" for a part of the server
	Config string `json:"config,omitempty"` // keyed with a secret, because it can hold a password; empty: there is none
}

// Reference names the processes of a called partitioner whose answers count for a topic.
type Reference struct {
	Digests
	Since int64 `json:"since,omitempty"` // version of the last plan that was allowed to move keys
}

// BrokerIncarnation is a broker between two registrations.
type BrokerIncarnation struct {
	Broker      int32 `json:"broker"`
	Incarnation int64 `json:"incarnation"`
}

// Tombstone is a deleted topic whose directories may still exist.
type Tombstone struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int32  `json:"partitions"`
	Storage    string `json:"storage,omitempty"`    // name of its store; see Store for empty
	KeepsLogs  bool   `json:"keeps_logs,omitempty"` // the brokers move the directories aside
	// Brokers are those that may still have directories. Only clusters store them.
	Brokers []int32          `json:"brokers,omitempty"`
	Version metadata.Version `json:"-"`
}

// DefaultStore is the store of topics that name none, including those of earlier versions.
const DefaultStore = "filelog"

// Store is the store that keeps the topic's partitions, for good.
func (t Topic) Store() string { return cmp.Or(t.Storage, DefaultStore) }

// Store is the store that kept the topic's partitions.
func (t Tombstone) Store() string { return cmp.Or(t.Storage, DefaultStore) }

var (
	// ErrExists says that a topic of that name exists.
	ErrExists = errors.New("topic exists")
	// ErrCollision says that a topic exists whose name differs only in . against _.
	ErrCollision = errors.New("topic name collides")
	// ErrUnknown says that there is no such topic, or that it is another one by now.
	ErrUnknown = errors.New("topic does not exist")
)

// Contents is all a catalog holds.
type Contents struct {
	Topics     []Topic
	Tombstones []Tombstone
}

// Load reads everything.
func Load(ctx context.Context, s metadata.Store) (Contents, error) {
	var c Contents
	snap, err := s.List(ctx, TopicsPrefix)
	if err != nil {
		return c, fmt.Errorf("list topics: %w", err)
	}
	for _, e := range snap.Entries {
		t, err := decode(e)
		if err != nil {
			return c, err
		}
		c.Topics = append(c.Topics, t)
	}
	c.Tombstones, err = Tombstones(ctx, s)
	return c, err
}

// Tombstones reads all tombstones.
func Tombstones(ctx context.Context, s metadata.Store) (all []Tombstone, _ error) {
	snap, err := s.List(ctx, tombstonesPrefix)
	if err != nil {
		return nil, fmt.Errorf("list tombstones: %w", err)
	}
	for _, e := range snap.Entries {
		t, err := decodeTombstone(e)
		if err != nil {
			return nil, err
		}
		all = append(all, t)
	}
	return all, nil
}

// GetTombstone reads one tombstone. It returns ErrUnknown if there is none.
func GetTombstone(ctx context.Context, s metadata.Store, topicID string) (Tombstone, error) {
	e, err := s.Get(ctx, tombstonesPrefix+topicID)
	if errors.Is(err, metadata.ErrNotFound) {
		return Tombstone{}, ErrUnknown
	}
	if err != nil {
		return Tombstone{}, err
	}
	return decodeTombstone(e)
}

func decodeTombstone(e metadata.Entry) (Tombstone, error) {
	t := Tombstone{Version: e.Version}
	if err := json.Unmarshal(e.Value, &t); err != nil {
		return t, fmt.Errorf("read %s: %w", e.Key, err)
	}
	if e.Key != tombstonesPrefix+t.ID || t.Partitions < 1 || t.Partitions > partition.CountMax {
		return t, fmt.Errorf("read %s: it is of topic id %.80q with %d partitions", e.Key, t.ID, t.Partitions)
	}
	return t, nil
}

// Create adds t in state Creating. Its plan gets a version above those of all deleted topics, so that a client with a
// plan of an earlier topic of the same name gets an error that it is outdated. It returns ErrExists or ErrCollision if
// the name is taken.
func Create(ctx context.Context, s metadata.Store, t *Topic) error {
	for {
		err := create(ctx, s, t)
		if !lostFloor(err) {
			return err
		}
	}
}

func create(ctx context.Context, s metadata.Store, t *Topic) error {
	floor, unmoved, err := planFloor(ctx, s)
	if err != nil {
		return err
	}
	t.State = Creating
	t.Version = 1
	t.Plan.Version = floor + 1
	name := namesPrefix + address.Fold(t.Name)
	value, err := json.Marshal(t)
	if err != nil {
		return fmt.Errorf("encode topic %s: %w", t.Name, err)
	}
	_, err = s.Commit(ctx, metadata.Txn{
		Guards: []metadata.Guard{{Key: name, Version: metadata.Absent}, unmoved},
		Puts:   []metadata.Put{{Key: TopicsPrefix + t.Name, Value: value}, {Key: name, Value: []byte(t.Name)}},
	})
	if !isConflict(err) || lostFloor(err) {
		return err
	}
	return cmp.Or(CheckCollision(ctx, s, t.Name), ErrExists)
}

// CheckCollision returns ErrCollision if it finds a topic whose name differs only in . against _, and otherwise nil.
func CheckCollision(ctx context.Context, s metadata.Store, name string) error {
	holder, err := s.Get(ctx, namesPrefix+address.Fold(name))
	if err == nil && string(holder.Value) != name {
		return fmt.Errorf("%w with %s", ErrCollision, holder.Value)
	}
	return nil
}

// planFloor reads the highest plan version of a deleted topic, and returns with it the guard that it is still that.
func planFloor(ctx context.Context, s metadata.Store) (floor int64, unmoved metadata.Guard, err error) {
	unmoved = metadata.Guard{Key: floorKey, Version: metadata.Absent}
	e, err := s.Get(ctx, floorKey)
	if errors.Is(err, metadata.ErrNotFound) {
		return 0, unmoved, nil
	}
	if err == nil {
		unmoved.Version = e.Version
		floor, err = strconv.ParseInt(string(e.Value), 10, 64)
	}
	if err != nil {
		return 0, unmoved, fmt.Errorf("read %s: %w", floorKey, err)
	}
	return floor, unmoved, nil
}

// lostFloor reports that another topic was deleted at the same time. Nothing was changed, and the caller retries.
func lostFloor(err error) bool {
	var c *metadata.ConflictError
	return errors.As(err, &c) && c.Key == floorKey
}

// Update writes t back; ErrUnknown when it was changed or deleted meanwhile.
func Update(ctx context.Context, s metadata.Store, t *Topic) error {
	return UpdateTier(ctx, s, t, t.Tier)
}

// UpdateTier is Update for a topic that may have had another Tier before. If it gives up a history that it owns, the same
// transaction stores a TierDeletion.
func UpdateTier(ctx context.Context, s metadata.Store, t *Topic, before Tier) error {
	value, err := json.Marshal(t)
	if err != nil {
		return fmt.Errorf("encode topic %s: %w", t.Name, err)
	}
	txn := metadata.Txn{
		Guards: []metadata.Guard{{Key: TopicsPrefix + t.Name, Version: t.Version}},
		Puts:   []metadata.Put{{Key: TopicsPrefix + t.Name, Value: value}},
	}
	addTierChange(&txn, t.Name, before, t.Tier)
	_, err = s.Commit(ctx, txn)
	if isConflict(err) {
		return ErrUnknown
	}
	if err == nil {
		t.Version++
	}
	return err
}

// Delete turns t into a tombstone. From then on its name is free. ErrUnknown when it was changed or deleted meanwhile.
func Delete(ctx context.Context, s metadata.Store, t Topic) (Tombstone, error) {
	for {
		grave, err := remove(ctx, s, t)
		if !lostFloor(err) {
			return grave, err
		}
	}
}

func remove(ctx context.Context, s metadata.Store, t Topic) (Tombstone, error) {
	grave := Tombstone{Name: t.Name, ID: t.ID, Partitions: t.Partitions, Storage: t.Storage, KeepsLogs: t.Closed}
	if t.Grow != nil {
		grave.Partitions = t.Grow.Partitions
	}
	grave.Partitions = max(grave.Partitions, int32(len(t.Parts))) // partitions whose addition has failed can have directories
	holders, err := t.holders(ctx, s)
	if err != nil {
		return grave, err
	}
	grave.Version = 1
	grave.Brokers = holders
	value, err := json.Marshal(grave)
	if err != nil {
		return grave, fmt.Errorf("encode tombstone of %s: %w", t.Name, err)
	}
	floor, unmoved, err := planFloor(ctx, s)
	if err != nil {
		return grave, err
	}
	txn := metadata.Txn{
		Guards:  []metadata.Guard{{Key: TopicsPrefix + t.Name, Version: t.Version}, unmoved},
		Puts:    []metadata.Put{{Key: tombstonesPrefix + t.ID, Value: value}, recordOfDeletion(backup.DeletedTopic, t.ID)},
		Deletes: []string{TopicsPrefix + t.Name, namesPrefix + address.Fold(t.Name)},
	}
	var next Tier
	if t.IsMerging() || t.Closed { // giving up a restore or a release must not delete the history
		next = Tier{ID: t.Tier.ID, Attached: true}
	}
	addTierChange(&txn, t.Name, t.Tier, next)
	if t.Plan.Version > floor {
		txn.Puts = append(txn.Puts, metadata.Put{Key: floorKey, Value: strconv.AppendInt(nil, t.Plan.Version, 10)})
	}
	revision, err := s.Commit(ctx, txn)
	if err == nil {
		afterDeletion(ctx, s, revision)
	}
	if isConflict(err) && !lostFloor(err) {
		return grave, ErrUnknown
	}
	return grave, err
}

// holders returns the brokers that may have directories of a topic. A move may begin at this moment, so that includes
// all running ones. While replicas are being added, it is any broker.
func (t Topic) holders(ctx context.Context, s metadata.Store) (ids []int32, _ error) {
	if len(t.Parts) == 0 {
		return nil, nil
	}
	wanted, _ := strconv.Atoi(t.Settings["replicas"]) // missing for a single replica
	members, err := Members(ctx, s)
	if err != nil {
		return nil, err
	}
	live, _, err := LiveBrokers(ctx, s)
	for _, b := range members {
		mayHave := func(a Assignment) bool {
			return len(a.Replicas) < wanted || slices.Contains(a.Replicas, b.ID) || slices.Contains(a.Target, b.ID) || slices.Contains(a.Removed, b.ID)
		}
		mayGet := (t.Store() == "filelog" || wanted > 1) && slices.ContainsFunc(live, func(l LiveBroker) bool { return l.ID == b.ID })
		if mayGet || slices.ContainsFunc(t.Parts, mayHave) {
			ids = append(ids, b.ID)
		}
	}
	return ids, err
}

// Bury deletes a tombstone after the topic's data is gone from disk. In a cluster, that is the case when every broker
// has called it. Until then it only removes this broker from the tombstone.
func Bury(ctx context.Context, s metadata.Store, t Tombstone, broker int32) error {
	for {
		left := slices.DeleteFunc(slices.Clone(t.Brokers), func(id int32) bool { return id == broker })
		if len(left) == 0 {
			if len(t.Brokers) > 0 {
				if err := DeleteParts(ctx, s, t.ID); err != nil {
					return err
				}
			}
			_, err := s.Commit(ctx, metadata.Txn{Deletes: []string{tombstonesPrefix + t.ID}})
			return err
		}
		t.Brokers = left
		value, err := json.Marshal(t)
		if err != nil {
			return err
		}
		key := tombstonesPrefix + t.ID
		_, err = s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: key, Version: t.Version}}, Puts: []metadata.Put{{Key: key, Value: value}}})
		if !isConflict(err) {
			return err
		}
		if t, err = GetTombstone(ctx, s, t.ID); errors.Is(err, ErrUnknown) { // another broker was faster
			return nil
		} else if err != nil {
			return err
		}
	}
}

func isConflict(err error) bool {
	var c *metadata.ConflictError
	return errors.As(err, &c)
}

// Get reads one topic. It returns ErrUnknown if the topic does not exist.
func Get(ctx context.Context, s metadata.Store, name string) (Topic, error) {
	e, err := s.Get(ctx, TopicsPrefix+name)
	if errors.Is(err, metadata.ErrNotFound) {
		return Topic{}, ErrUnknown
	}
	if err != nil {
		return Topic{}, err
	}
	return decode(e)
}

// decode checks each value that the server depends on, because a third-party plugin may store the metadata.
func decode(e metadata.Entry) (Topic, error) {
	t := Topic{Version: e.Version}
	if err := json.Unmarshal(e.Value, &t); err != nil {
		return t, fmt.Errorf("read %s: %w", e.Key, err)
	}
	switch {
	case e.Key != TopicsPrefix+t.Name:
		return t, fmt.Errorf("read %s: it is of topic %.80q", e.Key, t.Name)
	case len(t.Epochs) != int(t.Partitions) || t.Partitions < 1 || t.Partitions > partition.CountMax:
		return t, fmt.Errorf("read %s: %d epochs for %d partitions", e.Key, len(t.Epochs), t.Partitions)
	case slices.Min(t.Epochs) < 0:
		return t, fmt.Errorf("read %s: leader epoch %d", e.Key, slices.Min(t.Epochs))
	case t.Tier != Tier{} && !IsTierID(t.Tier.ID):
		return t, fmt.Errorf("read %s: tier id %.80q", e.Key, t.Tier.ID)
	case t.Plan.Partitions != t.Partitions:
		return t, fmt.Errorf("read %s: a plan for %d of %d partitions", e.Key, t.Plan.Partitions, t.Partitions)
	}
	if g := t.Grow; g != nil && (g.Partitions <= t.Partitions || g.Partitions > partition.CountMax) {
		return t, fmt.Errorf("read %s: it grows from %d to %d partitions", e.Key, t.Partitions, g.Partitions)
	}
	return t, nil
}

// IsCreating reports whether an entry is a topic in the state Creating.
func IsCreating(e metadata.Entry) bool {
	t, err := decode(e)
	return err == nil && t.State == Creating
}

// IsInMemory reports whether the records of the topic end with the process of their broker.
func (t *Topic) IsInMemory() bool { return t.Store() == "memory" }
