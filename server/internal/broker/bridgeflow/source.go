package bridgeflow

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ChangedSources returns the flows of a topic after those changes that replace their present producers. An import
// without a producer gets a new one. The flows of removed sources stay until their room is needed, so that a source that
// is added again continues.
func ChangedSources(meta *catalog.Topic, changes []bridging.Change) []bridging.Flow {
	flows := slices.Clone(meta.Bridging.Flows)
	for _, c := range changes {
		state := bridging.Topic{Flows: flows}
		old, i := state.Find("", c.Name)
		if old.Producer() != c.Replaces {
			continue
		}
		if c.Import.Producer == 0 {
			c.Import = new(*c.Import)
			c.Import.Producer = newImportID(flows)
		}
		if i >= 0 {
			flows[i] = c.Flow
		} else {
			flows = append(flows, c.Flow)
		}
	}
	return withoutOldSources(flows, meta.Stream)
}

func withoutOldSources(flows []bridging.Flow, stream json.RawMessage) []bridging.Flow {
	var prefixes []string
	for _, s := range setting.ParseSources(stream).Config.All {
		prefixes = append(prefixes, bridging.SourcePrefix(s.Key()))
	}
	excess := len(flows) - bridging.SourcesMax
	return slices.DeleteFunc(flows, func(f bridging.Flow) bool {
		if excess <= 0 || f.Source == nil || slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(f.Name, p) }) {
			return false
		}
		excess--
		return true
	})
}
