package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

const (
	// RecoveryPrefix precedes the reports of brokers that wait for a recovery.
	RecoveryPrefix = "/recovery/"
	// UnconfirmedKey exists after a recovery whose copy may lack newer settings.
	UnconfirmedKey = "/cluster/unconfirmed"
)

// WaitError means that a start waits for other brokers or for the operator, without a time limit.
type WaitError string

func (e WaitError) Error() string { return string(e) }

// Confirm accepts the settings of a recovery.
func Confirm(ctx context.Context, s metadata.Store) error {
	_, err := s.Commit(ctx, metadata.Txn{Deletes: []string{UnconfirmedKey}})
	return err
}

// lostPrefix precedes the directory id of a broker that a recovery has given up, so that no directory matches it.
const lostPrefix = "lost-"

// IsLost reports whether a recovery has given up the broker's directory, and no other has replaced it.
func (b Broker) IsLost() bool { return strings.HasPrefix(b.Directory, lostPrefix) }

// HasLost reports whether the broker's lost directory has this id.
func (b Broker) HasLost(directory string) bool { return b.Directory == lostPrefix+directory }

// DismissalKey returns the key of the Dismissal of a data directory. It stays when the broker is replaced.
func DismissalKey(directory string) string { return "/dismissals/" + directory }

// Dismissal names the copy from which a recovery has rebuilt the store when it gave up a data directory. With it, a
// broker that still runs on that directory distinguishes a recovery of its cluster from a recovery of a restored copy.
type Dismissal struct {
	Source     string           `json:"source"` // id of the directory that had the copy
	Generation int64            `json:"generation"`
	Mark       metadata.Version `json:"mark"` // of that directory, with which it has saved the copy

	Addresses []string `json:"addresses"` // that the recovering brokers advertised

	// The marks in the copy show whether it has the same history as the copy of the given-up broker.
	SourceVersion metadata.Version `json:"source_version"`
	LostVersion   metadata.Version `json:"lost_version"`
	LostProcess   string           `json:"lost_process"`
}

// entriesIn returns the keys of a copy below a prefix, in order.
func entriesIn(keys map[string]string, prefix string) (all []metadata.Entry) {
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if strings.HasPrefix(key, prefix) {
			all = append(all, metadata.Entry{Key: key, Value: []byte(keys[key])})
		}
	}
	return all
}

// HasTopics reports whether a copy has topics.
func HasTopics(keys map[string]string) bool { return len(entriesIn(keys, TopicsPrefix)) > 0 }

// BrokersIn returns the brokers in a copy.
func BrokersIn(keys map[string]string) ([]Broker, error) {
	all, err := decodeBrokers(entriesIn(keys, brokersPrefix))
	return all, errors.Join(err, addStates(all, entriesIn(keys, StatesPrefix)))
}

// Recovery rebuilds a store from a copy of its keys.
type Recovery struct {
	Keys       map[string]string // Write changes them
	Generation int64             // of the new store
	Lost       []int32           // brokers whose directories are given up
	Restored   []int32           // brokers whose directories are older than the copy knows them
	Diverged   bool              // another copy has changes that this one lacks
}

// epochGap is added to all leader epochs. A copy lacks the elections of its last moments, whose epochs logs may have.
const epochGap = 1000

// Write replaces the contents c of the store. It can be repeated after an error, because the cluster's id comes last.
func (r Recovery) Write(ctx context.Context, s metadata.Store, c Cluster) error {
	brokers, err := BrokersIn(r.Keys)
	if err == nil {
		err = r.dropIncomplete()
	}
	if r.Diverged || slices.ContainsFunc(brokers, func(b Broker) bool { return !b.IsLost() && slices.Contains(r.Lost, b.ID) }) {
		r.Keys[UnconfirmedKey] = "{}"
	}
	if err == nil {
		err = r.resetParts(brokers)
	}
	if err != nil {
		return err
	}
	id := r.Keys[clusterIDKey]
	r.Keys[generationKey] = strconv.FormatInt(r.Generation, 10)
	var puts []metadata.Put
	last := metadata.Txn{Deletes: []string{copyingKey}}
	for _, e := range entriesIn(r.Keys, "/") {
		switch put := (metadata.Put{Key: e.Key, Value: e.Value}); {
		case strings.HasPrefix(e.Key, ClusterPrefix):
			last.Puts = append(last.Puts, put)
		case !IsMark(e.Key) && !IsObjection(e.Key) && !strings.HasPrefix(e.Key, brokersPrefix):
			puts = append(puts, put)
		}
	}
	if err := Replace(ctx, s, &c, id, puts); err != nil {
		return err
	}
	if err := r.putBrokers(ctx, s, c, brokers); err != nil {
		return err
	}
	return c.commitCopy(ctx, s, last)
}

// dropIncomplete removes the topics that were being created. Their creators would delete them, although the creation may
// have been completed after the copy was made. So their logs stay, without a topic.
func (r Recovery) dropIncomplete() error {
	for _, e := range entriesIn(r.Keys, TopicsPrefix) {
		t, err := decode(e)
		if err != nil {
			return err
		}
		if t.State == Creating && !t.Adopt {
			maps.DeleteFunc(r.Keys, func(key, _ string) bool {
				return key == e.Key || key == namesPrefix+address.Fold(t.Name) || strings.HasPrefix(key, PartsPrefix+t.ID+"/")
			})
		}
	}
	return nil
}

// resetParts replaces the leaders and in-sync replicas of the copy, which may be out of date. A partition that may
// have had acknowledged records only on lost or restored directories waits for an unclean election.
func (r Recovery) resetParts(brokers []Broker) error {
	members := slices.DeleteFunc(slices.Clone(brokers), func(b Broker) bool { return b.Removed })
	isLost := func(id int32) bool {
		return slices.Contains(r.Lost, id) || slices.ContainsFunc(brokers, func(b Broker) bool { return b.ID == id && b.Removed })
	}
	isCurrent := 2*len(r.Lost) < len(members) // otherwise the lost brokers may have gone on without the others
	for _, e := range entriesIn(r.Keys, PartsPrefix) {
		a, err := decodeAssignment(e)
		if err != nil {
			return err
		}
		a.Epoch += epochGap
		if _, unconfirmed := r.Keys[UnconfirmedKey]; unconfirmed { // later moves may have made these copies the valid ones
			a.Target = nil
			a.Origin = nil
			a.Removed = nil
		}
		switch {
		case a.IsReplicated():
			a.Recovering = (isCurrent || !slices.ContainsFunc(a.Replicas, isLost)) &&
				slices.ContainsFunc(a.ISR, func(one InSync) bool { return !isLost(one.Broker) && !slices.Contains(r.Restored, one.Broker) })
			a.Leader = NoBroker
			a.Incarnation = 0
			a.ISR = nil
			for _, id := range a.Replicas {
				if !isLost(id) {
					a.ISR = append(a.ISR, InSync{Broker: id})
				}
			}
		case isLost(a.Leader), slices.Contains(r.Restored, a.Leader):
			a = a.Withdrawn(a.Leader)
		}
		text, err := a.text()
		if err != nil {
			return err
		}
		r.Keys[e.Key] = string(text)
	}
	return nil
}

// putBrokers writes each broker until its version is above the incarnations that it may have had.
func (r Recovery) putBrokers(ctx context.Context, s metadata.Store, c Cluster, brokers []Broker) error {
	for version := int64(1); ; version++ {
		var t metadata.Txn
		for _, b := range brokers {
			if version > b.Incarnation+1 { // the copy may lack the last registration
				continue
			}
			b.Incarnation = version
			if slices.Contains(r.Lost, b.ID) && !b.IsLost() {
				b.Directory = lostPrefix + b.Directory
			}
			text, _ := json.Marshal(b) // texts and numbers: this cannot fail
			t.Puts = append(t.Puts, metadata.Put{Key: brokerKey(b.ID), Value: text})
		}
		if len(t.Puts) == 0 {
			return nil
		}
		if err := c.commitInParts(ctx, s, t); err != nil {
			return err
		}
	}
}

// Replace deletes the keys of a store with the contents c, and writes others for the cluster with an id. Until
// FoundCluster, the store belongs to no cluster, and c.Copying is that id. Replace fails with a *metadata.ConflictError
// if another broker has begun the same, or has founded a cluster, since c was read.
func Replace(ctx context.Context, s metadata.Store, c *Cluster, id string, puts []metadata.Put) error {
	err := c.commitCopy(ctx, s, metadata.Txn{
		Guards: []metadata.Guard{{Key: clusterIDKey, Version: c.version}},
		Puts:   []metadata.Put{{Key: copyingKey, Value: []byte(id)}}, Deletes: []string{clusterIDKey},
	})
	if err != nil {
		return err
	}
	*c = Cluster{Copying: id, copying: c.copying + 1}
	old, err := s.List(ctx, "/")
	if err != nil {
		return err
	}
	var deletes []string
	for _, e := range old.Entries {
		if e.Key != copyingKey && !strings.HasPrefix(e.Key, RecoveryPrefix) {
			deletes = append(deletes, e.Key)
		}
	}
	if err := c.commitInParts(ctx, s, metadata.Txn{Deletes: deletes}); err != nil {
		return err
	}
	return c.commitInParts(ctx, s, metadata.Txn{Puts: puts})
}

// commitInParts makes the writes of all in as many calls of commitCopy as the store needs.
func (c Cluster) commitInParts(ctx context.Context, s metadata.Store, all metadata.Txn) error {
	limit, err := ReadLimit(ctx, s)
	for err == nil && all.Operations() > 0 {
		var t metadata.Txn
		for all.Operations() > 0 && limit.hasRoom(t, 2) { // one more write, and the guard of commitCopy
			if len(all.Deletes) > 0 {
				t.Deletes = append(t.Deletes, all.Deletes[0])
				all.Deletes = all.Deletes[1:]
			} else {
				t.Puts = append(t.Puts, all.Puts[0])
				all.Puts = all.Puts[1:]
			}
		}
		err = c.commitCopy(ctx, s, t)
	}
	return err
}

// commitCopy commits t unless another broker has begun to replace the keys since c was read.
func (c Cluster) commitCopy(ctx context.Context, s metadata.Store, t metadata.Txn) error {
	t.Guards = append(t.Guards, metadata.Guard{Key: copyingKey, Version: c.copying})
	_, err := s.Commit(ctx, t)
	return err
}
