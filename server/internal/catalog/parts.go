package catalog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// PartsPrefix precedes the id of a topic and the number of a partition.
const PartsPrefix = "/parts/"

// NoBroker stands for no broker.
const NoBroker int32 = -1

// Assignment says which brokers have a partition. Only clusters store it.
type Assignment struct {
	V           int           `json:"v"`                     // version of the format: 1
	Leader      int32         `json:"leader"`                // or NoBroker
	Incarnation int64         `json:"incarnation,omitempty"` // of the leader
	Epoch       record.Epoch  `json:"epoch"`
	ISR         []InSync      `json:"isr"`
	Replicas    []int32       `json:"replicas"`
	Adding      []int32       `json:"adding,omitempty"`      // replicas that have never been in sync
	Unclean     record.Epoch  `json:"unclean,omitempty"`     // the last epoch that began with an unclean election
	UncleanEnd  record.Offset `json:"unclean_end,omitempty"` // where the log ended then
	Early       int64         `json:"early,omitempty"`       // see replica.Assignment; Unix time in milliseconds
	// EarlierUnclean has the unclean elections before the last one, for readers that were absent during several.
	EarlierUnclean answer.Truncations `json:"earlier_unclean,omitempty"`
	// Recovering means that the metadata were rebuilt. The brokers in ISR compare their logs, and the best one leads.
	Recovering bool `json:"recovering,omitempty"`

	Target  []int32 `json:"target,omitempty"`  // the replicas after the pending move
	Origin  []int32 `json:"origin,omitempty"`  // the replicas before it
	Removed []int32 `json:"removed,omitempty"` // former replicas, which are to delete their copy
	Shrunk  bool    `json:"shrunk,omitempty"`  // there is one replica, and there were more

	Version  metadata.Version  `json:"-"`
	Revision metadata.Revision `json:"-"`
	IsChosen bool              `json:"-"` // a client has named the replicas; only the broker that creates the partition knows it

	others map[string]json.RawMessage // fields of later versions, which a rewrite keeps
}

// InSync is an in-sync replica. It counts only for this incarnation of the broker; 0: it is withdrawn.
type InSync struct {
	Broker      int32 `json:"broker"`
	Incarnation int64 `json:"incarnation"`
}

// Alone returns the assignment of a partition with a single replica.
func Alone(leader int32, epoch record.Epoch, incarnation int64) Assignment {
	return Assignment{V: 1, Leader: leader, Incarnation: incarnation, Epoch: epoch, ISR: []InSync{{leader, incarnation}}, Replicas: []int32{leader}}
}

// Truncations returns the unclean elections.
func (a *Assignment) Truncations() answer.Truncations {
	if a.Unclean == 0 {
		return nil
	}
	return append(slices.Clip(a.EarlierUnclean), answer.Truncation{Epoch: a.Unclean, End: a.UncleanEnd})
}

// earlierUncleanMax limits the size of an assignment.
const earlierUncleanMax = 16

// SetUnclean notes that a's epoch begins with an unclean election of a log with this end. earlier is the result of
// Truncations before the election.
func (a *Assignment) SetUnclean(end record.Offset, earlier answer.Truncations) {
	if len(earlier) > earlierUncleanMax { // after merging the oldest two, a reader may repeat records, but skips none
		earlier[1].End = min(earlier[0].End, earlier[1].End)
		earlier = earlier[1:]
	}
	a.EarlierUnclean = earlier
	a.Unclean = a.Epoch
	a.UncleanEnd = end
}

// text returns the JSON of an assignment, with the fields of later versions.
func (a *Assignment) text() ([]byte, error) {
	text, err := json.Marshal(a)
	if err != nil || len(a.others) == 0 {
		return text, err
	}
	all := make(map[string]json.RawMessage, len(a.others)+5)
	for name, value := range a.others {
		all[name] = value
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, err
	}
	return json.Marshal(all)
}

func decodeAssignment(e metadata.Entry) (Assignment, error) {
	a := Assignment{Version: e.Version, Revision: e.Revision}
	strict := json.NewDecoder(bytes.NewReader(e.Value))
	strict.DisallowUnknownFields()
	err := strict.Decode(&a)
	if err != nil || strict.InputOffset() < int64(len(e.Value)) { // only then the slower search for other fields is needed
		err = errors.Join(json.Unmarshal(e.Value, &a), json.Unmarshal(e.Value, &a.others))
	}
	if err == nil && (a.V < 1 || a.Epoch < 0 || len(a.Replicas) == 0) {
		err = fmt.Errorf("version %d, epoch %d and %d replicas", a.V, a.Epoch, len(a.Replicas))
	}
	if err != nil {
		return a, fmt.Errorf("read %s: %w", e.Key, err)
	}
	for _, known := range []string{"v", "leader", "epoch", "isr", "replicas", "incarnation", "adding", "unclean", "unclean_end", "recovering",
		"target", "origin", "removed", "shrunk", "early"} {
		delete(a.others, known)
	}
	return a, nil
}

func partKey(topicID string, id int) string { return PartsPrefix + topicID + "/" + strconv.Itoa(id) }

// PutParts stores the assignments of a topic's partitions from first on. They have no effect before the topic has these
// partitions, so that several transactions may be needed. It returns ErrUnknown if the topic or an assignment was
// changed meanwhile. It sets their new versions.
func PutParts(ctx context.Context, s metadata.Store, topic *Topic, first int, all []Assignment) error {
	limit, err := ReadLimit(ctx, s)
	if err != nil {
		return err
	}
	unchanged := metadata.Guard{Key: TopicsPrefix + topic.Name, Version: topic.Version}
	t := metadata.Txn{Guards: []metadata.Guard{unchanged}}
	for i := range all {
		text, err := all[i].text()
		if err != nil {
			return fmt.Errorf("encode an assignment: %w", err)
		}
		key := partKey(topic.ID, first+i)
		t.Guards = append(t.Guards, metadata.Guard{Key: key, Version: all[i].Version})
		t.Puts = append(t.Puts, metadata.Put{Key: key, Value: text})
		if limit.hasRoom(t, 2) && i < len(all)-1 {
			continue
		}
		revision, err := s.Commit(ctx, t)
		if isConflict(err) {
			return ErrUnknown
		} else if err != nil {
			return fmt.Errorf("store the brokers of partitions: %w", err)
		}
		for back := range t.Puts {
			all[i-back].written(revision)
		}
		t = metadata.Txn{Guards: []metadata.Guard{unchanged}}
	}
	return nil
}

// Part reads the assignment of one partition.
func Part(ctx context.Context, s metadata.Store, id PartID) (Assignment, error) {
	e, err := s.Get(ctx, partKey(id.TopicID, id.Partition))
	if err != nil {
		return Assignment{}, err
	}
	return decodeAssignment(e)
}

// Parts reads the assignments of one topic. They are in the order of their partitions, and end before the first one
// that is missing.
func Parts(ctx context.Context, s metadata.Store, topicID string) ([]Assignment, error) {
	all, err := readParts(ctx, s, PartsPrefix+topicID+"/")
	return all[topicID], err
}

// AllParts reads all assignments, by the ids of their topics.
func AllParts(ctx context.Context, s metadata.Store) (map[string][]Assignment, error) {
	return readParts(ctx, s, PartsPrefix)
}

func readParts(ctx context.Context, s metadata.Store, prefix string) (map[string][]Assignment, error) {
	found, _, err := listParts(ctx, s, prefix)
	all := make(map[string][]Assignment)
	for id := range found {
		if id.Partition > 0 {
			continue
		}
		for a, ok := found[id]; ok; a, ok = found[id] {
			all[id.TopicID] = append(all[id.TopicID], a)
			id.Partition++
		}
	}
	return all, err
}

// PartID identifies a partition.
type PartID struct {
	TopicID   string `json:"topic_id"`
	Partition int    `json:"partition"`
}

// ListParts reads all assignments, and the revision from which their changes can be watched below PartsPrefix.
func ListParts(ctx context.Context, s metadata.Store) (map[PartID]Assignment, metadata.Revision, error) {
	return listParts(ctx, s, PartsPrefix)
}

func listParts(ctx context.Context, s metadata.Store, prefix string) (map[PartID]Assignment, metadata.Revision, error) {
	snap, err := s.List(ctx, prefix)
	if err != nil {
		return nil, 0, fmt.Errorf("list the brokers of partitions: %w", err)
	}
	all := make(map[PartID]Assignment, len(snap.Entries))
	for _, e := range snap.Entries {
		id, a, err := DecodePart(metadata.Event{Entry: e})
		if err != nil {
			return nil, 0, err
		}
		all[id] = a
	}
	return all, snap.Revision, nil
}

// DecodePart reads a change below PartsPrefix. A deletion has no assignment.
func DecodePart(e metadata.Event) (id PartID, a Assignment, err error) {
	var number string
	id.TopicID, number, _ = strings.Cut(strings.TrimPrefix(e.Key, PartsPrefix), "/")
	if id.Partition, err = strconv.Atoi(number); err != nil || id.Partition < 0 || id.Partition >= partition.CountMax {
		return id, a, fmt.Errorf("read %s: it is of no partition", e.Key)
	}
	if !e.Deleted {
		a, err = decodeAssignment(e.Entry)
	}
	return id, a, err
}

// advanceTries is how often epochs are written if the assignments change at the same time.
const advanceTries = 5

// AdvanceEpochs gives partitions new leader epochs, and returns the epochs of all partitions of the topic.
func AdvanceEpochs(ctx context.Context, s metadata.Store, topicID string, ids []int) ([]record.Epoch, error) {
	for try := 1; ; try++ {
		parts, err := Parts(ctx, s, topicID)
		if err != nil {
			return nil, err
		}
		ids, err = advanceSome(ctx, s, topicID, parts, ids)
		if isConflict(err) && try < advanceTries {
			continue
		}
		epochs := make([]record.Epoch, len(parts))
		for i := range parts {
			epochs[i] = parts[i].Epoch
		}
		return epochs, err
	}
}

// advanceSome returns the partitions that are left after an error.
func advanceSome(ctx context.Context, s metadata.Store, topicID string, parts []Assignment, ids []int) ([]int, error) {
	limit, err := ReadLimit(ctx, s)
	if err != nil {
		return ids, err
	}
	for len(ids) > 0 {
		var t metadata.Txn
		n := 0
		for ; n < len(ids) && limit.hasRoom(t, 2); n++ {
			if ids[n] >= len(parts) {
				return ids, ErrUnknown
			}
			a := &parts[ids[n]]
			a.Epoch++
			text, err := a.text()
			if err != nil {
				return ids, err
			}
			key := partKey(topicID, ids[n])
			t.Guards = append(t.Guards, metadata.Guard{Key: key, Version: a.Version})
			t.Puts = append(t.Puts, metadata.Put{Key: key, Value: text})
		}
		if _, err := s.Commit(ctx, t); err != nil {
			return ids, err
		}
		ids = ids[n:]
	}
	return nil, nil
}

// DeleteParts deletes the assignments of a topic that does not exist any more. It begins with the highest partition, so
// that no gap remains if it is interrupted.
func DeleteParts(ctx context.Context, s metadata.Store, topicID string) error {
	snap, err := s.List(ctx, PartsPrefix+topicID+"/")
	if err != nil {
		return err
	}
	limit, err := ReadLimit(ctx, s)
	if err != nil {
		return err
	}
	slices.SortFunc(snap.Entries, func(a, b metadata.Entry) int { // the numbers have no leading zeros
		return cmp.Or(cmp.Compare(len(b.Key), len(a.Key)), cmp.Compare(b.Key, a.Key))
	})
	var t metadata.Txn
	for i, e := range snap.Entries {
		t.Deletes = append(t.Deletes, e.Key)
		if limit.hasRoom(t, 1) && i < len(snap.Entries)-1 {
			continue
		}
		if _, err := s.Commit(ctx, t); err != nil {
			return err
		}
		t = metadata.Txn{}
	}
	return nil
}

// Keeps reports whether a broker has a replica that the pending move, if there is one, does not take away.
func (a Assignment) Keeps(broker int32) bool {
	return slices.Contains(a.Replicas, broker) && (a.Target == nil || slices.Contains(a.Target, broker))
}
