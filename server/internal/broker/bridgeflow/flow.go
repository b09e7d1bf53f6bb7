// Package bridgeflow computes the stored state of a topic's imports and exports after a request, a restore or a takeover.
package bridgeflow

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// These limit the JSON of the flows in the metadata of a topic, which must fit into one node of ZooKeeper. Ordinary users
// cannot take the room of the server's own bridges.
const (
	flowBytesMax     = 256 << 10 // of the administrators, and again of all other users together
	userFlowBytesMax = 64 << 10
)

// Changed returns the flows of a topic after a change.
func Changed(meta *catalog.Topic, c *bridging.Change) ([]bridging.Flow, error) {
	flows := slices.Clone(meta.Bridging.Flows)
	old, i := meta.Bridging.Find(c.Owner, c.Name)
	if c.TopicID != meta.ID || c.Replaces != old.Producer() {
		return nil, errcode.New(errcode.ProducerFenced, fmt.Sprintf("topic %s or its import was replaced", meta.Name), "BRIDGE STATE shows the present one")
	}
	next := c.Flow
	next.Source = nil
	switch {
	case old.Export != nil && old.Export.Digests == nil && c.Export != nil && c.Export.Digests != nil:
		next.Export = new(*old.Export)
		next.Export.Digests = &bridging.Digests{Ends: c.Export.Ends, Milli: time.Now().UnixMilli()}
	case old.Export != nil:
		return flows, nil
	case next.Import == nil:
	case old.Import != nil && next.Producer() == old.Producer():
		next.Import = new(*old.Import)
		next.Import.Restored = old.Import.Restored && c.Import.Restored
		next.Import.LastLetter = max(old.Import.LastLetter, c.Import.LastLetter)
	default:
		next.Import = new(*c.Import)
		next.Import.Producer = newImportID(flows)
		next.Import.Initial = nil
	}
	if i >= 0 {
		flows[i] = next
	} else {
		flows = append(flows, next)
	}
	continuesImport := old.Import != nil && next.Import != nil && placementBytes(next.Import.Placement) <= placementBytes(old.Import.Placement)
	if !continuesImport && exceedsRoom(flows, c.Owner) {
		return nil, errcode.New(errcode.LimitExceeded, fmt.Sprintf("topic %s has the state of too many imports and exports", meta.Name), "use another topic")
	}
	return flows, nil
}

// placementBytes returns a size that grows only with the texts of a placement.
func placementBytes(p bridging.Placement) int {
	p.Partitions = 0
	p.Reorders = 0
	text, _ := json.Marshal(p) // texts and numbers: this cannot fail
	return len(text)
}

// newImportID returns a producer id that none of the flows has.
func newImportID(flows []bridging.Flow) int64 {
	for {
		id := sequence.NewImportID(rand.Uint64())
		if !slices.ContainsFunc(flows, func(f bridging.Flow) bool { return f.Producer() == id }) {
			return id
		}
	}
}

// exceedsRoom reports whether flows exceed a limit that applies to an owner.
func exceedsRoom(flows []bridging.Flow, owner string) bool {
	var ownBytes, userBytes int
	for _, f := range flows {
		text, _ := json.Marshal(f) // texts and numbers: this cannot fail
		if f.Owner == owner && f.Source == nil {
			ownBytes += len(text)
		}
		if f.Owner != "" {
			userBytes += len(text)
		}
	}
	if owner == "" {
		return ownBytes > flowBytesMax
	}
	return ownBytes > userFlowBytesMax || userBytes > flowBytesMax
}

// Restored returns the state for bridges that a restored topic begins with.
func Restored(from *backup.Topic) bridging.Topic {
	var ends []record.Offset
	for _, l := range from.Logs {
		ends = append(ends, l.End)
	}
	state := from.Bridging.WithAncestor(bridging.Ancestor{ID: from.ID}).EndingAt(ends)
	state.Flows = nil
	for _, f := range from.Bridging.Flows {
		if f.Export != nil { // the topic has a new id, and so has each message
			f.Export = &bridging.Export{Ends: f.Export.Ends}
		}
		if f.Import != nil {
			positions := make([]sequence.Position, len(from.Logs))
			for id, l := range from.Logs {
				positions[id] = l.Imports[f.Import.Producer]
			}
			f = RestartedImport(f, positions, slices.Concat(from.Bridging.Flows, state.Flows))
		}
		state.Flows = append(state.Flows, f)
	}
	return state
}

// RestartedImport returns an import that fetches the messages after these positions. Its producer id differs from those of
// the other flows, which fences earlier sessions.
func RestartedImport(f bridging.Flow, positions []sequence.Position, others []bridging.Flow) bridging.Flow {
	f.Import = new(*f.Import)
	f.Import.Restored = true
	f.Import.Initial = positions
	f.Import.Producer = newImportID(others)
	return f
}

// Merge completes one state from another, and may change the first. The imports of both are results of
// RestartedImport. isLonger selects the partitions whose records end where the other state has its positions.
func Merge(state, other bridging.Topic, isLonger func(id int) bool) bridging.Topic {
	for _, f := range other.Flows {
		i := slices.IndexFunc(state.Flows, func(own bridging.Flow) bool { return own.Name == f.Name && own.Owner == f.Owner })
		switch {
		case i < 0:
			state.Flows = append(state.Flows, f)
		case f.Source != nil:
			if isLonger(0) {
				state.Flows[i] = f
			}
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
