package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// StatesPrefix precedes the id of a broker. Its state is not in its own key, because a write there fences it.
	StatesPrefix = "/states/"
	// holdKey exists while the operator's choice of replicas stands. It describes the brokers at that time.
	holdKey = "/cluster/hold"
)

// Standing is what the operator has decided about a broker.
type Standing struct {
	Draining bool `json:"draining,omitempty"`
	Removed  bool `json:"removed,omitempty"`

	version metadata.Version
}

// IsLeaving reports whether the broker is to have no replicas.
func (s Standing) IsLeaving() bool { return s.Draining || s.Removed }

func stateKey(id int32) string { return StatesPrefix + strconv.Itoa(int(id)) }

// ReadRoster reads all brokers with their states, ordered by id. A removal also changes the key of the broker, so a
// write that is guarded by its version fails if the state is out of date.
func ReadRoster(ctx context.Context, s metadata.Store) ([]Broker, error) {
	all, err := Brokers(ctx, s)
	if err != nil {
		return nil, err
	}
	states, err := s.List(ctx, StatesPrefix)
	if err != nil {
		return nil, fmt.Errorf("list the states of brokers: %w", err)
	}
	slices.SortFunc(all, func(a, b Broker) int { return int(a.ID - b.ID) })
	return all, addStates(all, states.Entries)
}

// Members reads the brokers that were not removed.
func Members(ctx context.Context, s metadata.Store) ([]Broker, error) {
	all, err := ReadRoster(ctx, s)
	return slices.DeleteFunc(all, func(b Broker) bool { return b.Removed }), err
}

func addStates(brokers []Broker, states []metadata.Entry) error {
	for _, e := range states {
		state := Standing{version: e.Version}
		id, err := idIn(e.Key, StatesPrefix)
		if err = errors.Join(err, json.Unmarshal(e.Value, &state)); err != nil {
			return fmt.Errorf("read %s: %w", e.Key, err)
		}
		if i := slices.IndexFunc(brokers, func(b Broker) bool { return b.ID == id }); i >= 0 {
			brokers[i].Standing = state
		}
	}
	return nil
}

// ChangeStates stores the states in which next differs from roster. It returns false if a broker has registered
// or got another state since roster was read.
func ChangeStates(ctx context.Context, s metadata.Store, roster, next []Broker) (bool, error) {
	var t metadata.Txn
	put := func(key string, value any) {
		text, _ := json.Marshal(value) // texts and numbers: this cannot fail
		t.Puts = append(t.Puts, metadata.Put{Key: key, Value: text})
	}
	for i, b := range next {
		if roster[i].Removed {
			continue
		}
		t.Guards = append(t.Guards, metadata.Guard{Key: stateKey(b.ID), Version: b.version}, metadata.Guard{Key: brokerKey(b.ID), Version: b.Version})
		if b.Standing != roster[i].Standing {
			put(stateKey(b.ID), b.Standing)
		}
		if b.Removed { // this fences it
			b.Incarnation++
			put(brokerKey(b.ID), b)
		}
	}
	if len(t.Puts) == 0 {
		return true, nil
	}
	_, err := s.Commit(ctx, t)
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}

// ReadHold returns the text that SetHold has stored last, or "".
func ReadHold(ctx context.Context, s metadata.Store) (string, error) {
	e, err := s.Get(ctx, holdKey)
	if errors.Is(err, metadata.ErrNotFound) {
		err = nil
	}
	return string(e.Value), err
}

// SetHold pauses automatic balancing while the brokers are as a text describes them. An empty text ends the pause.
func SetHold(ctx context.Context, s metadata.Store, brokers string) error {
	_, err := s.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: holdKey, Value: []byte(brokers)}}})
	return err
}
