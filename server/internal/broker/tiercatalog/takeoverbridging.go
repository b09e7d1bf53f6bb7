package tiercatalog

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/bridgeflow"
)

// takenBridging returns the state of a topic's bridges after a takeover. Imports continue after the records that the topic
// has now, as after a restore. inherits means that the flows in the bucket are newer than the local ones.
func takenBridging(ctx context.Context, t *Served, source *Topic, inherits bool) (bridging.Topic, error) {
	local, err := t.bridgingAtEnd(ctx)
	if err != nil {
		return local, err
	}
	state := t.Meta.Bridging
	if inherits {
		ends := make([]record.Offset, len(source.Parts))
		for id, p := range source.Parts {
			own, _ := t.Extent(ctx, id)
			ends[id] = max(p.End, own.End)
		}
		state = source.Bridging.EndingAt(ends)
		clusters := slices.Concat(state.Clusters, local.Clusters, []string{source.Cluster})
		slices.Sort(clusters)
		state.Clusters = slices.Compact(clusters)
	}
	state.Flows = uploadedImports(state.Flows, source.Parts)
	return bridgeflow.Merge(state, local, func(id int) bool {
		local, _ := t.Extent(ctx, id)
		return local.End > source.Parts[id].End
	}), nil
}

// uploadedImports returns the imports with their positions at the uploaded ends. It leaves out an import whose positions an
// earlier version has not stored. Its bridge then searches the records.
func uploadedImports(flows []bridging.Flow, parts []Part) (all []bridging.Flow) {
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
			all = append(all, bridgeflow.RestartedImport(f, positions, slices.Concat(flows, all)))
		}
	}
	return all
}

// bridgingAtEnd returns the topic's flows, with imports that restart at their present positions.
func (t *Served) bridgingAtEnd(ctx context.Context) (bridging.Topic, error) {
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
		state.Flows[i] = bridgeflow.RestartedImport(f, positions, state.Flows)
	}
	return state, nil
}
