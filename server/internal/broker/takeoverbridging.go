package broker

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
)

// takenBridging returns the state of a topic's bridges after a takeover. Imports continue after the records that the topic
// has now, as after a restore. inherits means that the flows in the bucket are newer than the local ones.
func takenBridging(ctx context.Context, t *Topic, source *tiercatalog.Topic, inherits bool) (bridging.Topic, error) {
	local, err := t.bridgingAtEnd(ctx)
	if err != nil {
		return local, err
	}
	state := t.Meta.Bridging
	if inherits {
		state = source.Bridging
		clusters := slices.Concat(state.Clusters, local.Clusters, []string{source.Cluster})
		slices.Sort(clusters)
		state.Clusters = slices.Compact(clusters)
	}
	state.Flows = uploadedImports(state.Flows, source.Parts)
	return mergeBridging(state, local, func(id int) bool {
		p, _ := t.present(ctx, partition.ID(id))
		return p != nil && p.HighWatermark() > source.Parts[id].End
	}), nil
}

// uploadedImports returns the imports with their positions at the uploaded ends. It leaves out an import whose positions an
// earlier version has not stored. Its bridge then searches the records.
func uploadedImports(flows []bridging.Flow, parts []tiercatalog.Part) (all []bridging.Flow) {
	for _, f := range flows {
		if f.Import == nil {
			continue
		}
		positions := make([]sequence.Position, len(parts))
		copy(positions, f.Import.Initial)
		isKnown := true
		for id, p := range parts {
			if position, ok := p.Imports[f.Import.Producer]; ok {
				positions[id] = position
			} else if !p.HasAllImports {
				isKnown = false
			}
		}
		if isKnown {
			all = append(all, restartedImport(f, positions, slices.Concat(flows, all)))
		}
	}
	return all
}

// bridgingAtEnd returns the topic's flows, with imports that restart at their present positions.
func (t *Topic) bridgingAtEnd(ctx context.Context) (bridging.Topic, error) {
	state := t.Meta.Bridging
	state.Flows = slices.Clone(state.Flows)
	for i, f := range state.Flows {
		if f.Import == nil {
			continue
		}
		positions, err := t.ImportPositions(ctx, f.Import.Producer)
		if err != nil {
			return state, err
		}
		state.Flows[i] = restartedImport(f, positions, state.Flows)
	}
	return state, nil
}

// mergeBridging completes one state from another, and may change the first. The imports of both are results of
// restartedImport. isLonger selects the partitions whose records end where the other state has its positions.
func mergeBridging(state, other bridging.Topic, isLonger func(id int) bool) bridging.Topic {
	for _, f := range other.Flows {
		i := slices.IndexFunc(state.Flows, func(own bridging.Flow) bool { return own.Name == f.Name && own.Owner == f.Owner })
		switch {
		case i < 0:
			state.Flows = append(state.Flows, f)
		case f.Import != nil && state.Flows[i].Import != nil:
			raisePositions(state.Flows[i].Import, f.Import, isLonger)
		}
	}
	return state
}

func raisePositions(own, other *bridging.Import, isLonger func(id int) bool) {
	for id := range min(len(own.Initial), len(other.Initial)) {
		at := other.Initial[id]
		next := other.Floor + at.Count
		switch {
		case own.Stream != other.Stream || !isLonger(id) || next <= own.Floor+own.Initial[id].Count:
		case own.Placement == other.Placement:
			own.Initial[id] = sequence.Position{Count: next - own.Floor, Milli: at.Milli}
		default:
			own.Unsure = max(own.Unsure, next)
		}
	}
}
