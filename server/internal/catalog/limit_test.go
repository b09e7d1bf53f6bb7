package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// narrow is a store with the lowest limit, less the guard that package metacopy adds.
type narrow struct {
	metadata.Store
	guard string // that each transaction must have; empty: none
}

const narrowLimit = metadata.OperationsMin - 1

func (n *narrow) Describe(context.Context) (metadata.Description, error) {
	return metadata.Description{OperationsMax: narrowLimit}, nil
}

func (n *narrow) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if t.Operations() > narrowLimit {
		return 0, metadata.ErrTooLarge
	}
	if n.guard != "" && !slices.ContainsFunc(t.Guards, func(g metadata.Guard) bool { return g.Key == n.guard }) {
		return 0, fmt.Errorf("%s is not guarded", n.guard)
	}
	return n.Store.Commit(ctx, t)
}

func (n *narrow) want(t *testing.T, err error, prefix string, keys int) {
	t.Helper()
	if snap, _ := n.List(t.Context(), prefix); err != nil || len(snap.Entries) != keys {
		t.Fatalf("%d keys below %s, want %d: %v", len(snap.Entries), prefix, keys, err)
	}
}

func TestAssignmentsStayWithinTheLimit(t *testing.T) {
	const count = 150
	ctx, s := t.Context(), &narrow{Store: open(t)}
	topic := made(t, s, "wide")
	all, ids := slices.Repeat([]Assignment{Alone(1, 0, 1)}, count), make([]int, count)
	s.guard = TopicsPrefix + topic.Name
	s.want(t, PutParts(ctx, s, &topic, 0, all), PartsPrefix, count)

	s.guard = ""
	changes := make([]PartChange, count)
	for i := range changes {
		ids[i], changes[i] = i, PartChange{ID: PartID{topic.ID, i}, Next: all[i], Current: []replica.Incarnation{{Broker: int32(i % 40)}}}
	}
	for n := 0; len(changes) > 0; changes = changes[n:] {
		n = Limit(narrowLimit).Changes(changes)
		s.want(t, ChangeParts(ctx, s, changes[:n]), PartsPrefix, count)
	}
	if epochs, err := AdvanceEpochs(ctx, s, topic.ID, ids); err != nil || slices.Contains(epochs, 0) {
		t.Fatalf("epochs %v, %v", epochs, err)
	}
	s.want(t, DeleteParts(ctx, s, topic.ID), PartsPrefix, 0)
}

func TestRecoveryStaysWithinTheLimit(t *testing.T) {
	const count = 150
	s := &narrow{Store: open(t), guard: copyingKey}
	for generation := range int64(2) { // the second one deletes the keys of the first
		keys := map[string]string{clusterIDKey: "c"}
		for id := range int32(count) {
			keys[brokerKey(id)], keys[fmt.Sprint(SlotsPrefix, id)] = `{"incarnation":1}`, "0"
		}
		c, err := ReadCluster(t.Context(), s)
		s.want(t, err, brokersPrefix, count*int(generation))
		s.want(t, Recovery{Keys: keys, Generation: generation}.Write(t.Context(), s, c), SlotsPrefix, count)
	}
}

func TestCheckpointsStayWithinTheLimit(t *testing.T) {
	const count = 150
	s := &narrow{Store: open(t)}
	c := &Checkpoint{GroupID: "g", Positions: slices.Repeat([]Position{{Topic: strings.Repeat("t", checkpointBytes)}}, count)}
	s.want(t, SaveCheckpoints(t.Context(), s, c), checkpointsPrefix, count)
	c.Positions = nil
	s.want(t, SaveCheckpoints(t.Context(), s, c), checkpointsPrefix, 0)
}
