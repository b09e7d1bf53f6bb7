package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Inventory has the plugins of one broker.
type Inventory struct {
	Broker  int32
	Plugins []answer.Plugin
}

func pluginName(p answer.Plugin) string { return p.Kind + "/" + p.Name }

// Difference is a property in which the brokers differ for one plugin.
type Difference struct {
	Plugin string `json:"plugin"`
	In     string `json:"in"` // presence, file or configuration
	// Brokers are grouped by the property. For presence, the first group has the plugin and the second lacks it.
	Brokers [][]int32 `json:"brokers"`
	Running bool      `json:"running"` // it runs on some broker
}

func (d Difference) String() string {
	if d.In == "presence" {
		return fmt.Sprintf("%s is missing on %s", d.Plugin, words.EachBroker(d.Brokers[1]))
	}
	var groups []string
	for _, ids := range d.Brokers {
		groups = append(groups, words.EachBroker(ids))
	}
	return fmt.Sprintf("%s differs in its %s: %s", d.Plugin, d.In, strings.Join(groups, " against "))
}

// Differences compares the plugins of brokers. Included plugins count by their names alone, because their file
// is the server.
func Differences(brokers []Inventory) (all []Difference) {
	var names []string
	for _, b := range brokers {
		for i := range b.Plugins {
			names = append(names, pluginName(b.Plugins[i]))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		var have, lack []int32
		var files, configs []string
		running := false
		for _, b := range brokers {
			if i := slices.IndexFunc(b.Plugins, func(p answer.Plugin) bool { return pluginName(p) == name }); i >= 0 {
				p := &b.Plugins[i]
				have = append(have, b.Broker)
				files = append(files, PluginFile(p))
				configs = append(configs, p.ConfigDigest)
				running = running || p.State != "stopped"
			} else {
				lack = append(lack, b.Broker)
			}
		}
		if len(lack) > 0 {
			all = append(all, Difference{name, "presence", [][]int32{have, lack}, running})
		}
		if groups := groupBy(have, files); len(groups) > 1 {
			all = append(all, Difference{name, "file", groups, running})
		}
		if groups := groupBy(have, configs); len(groups) > 1 {
			all = append(all, Difference{name, "configuration", groups, running})
		}
	}
	return all
}

// PluginFile identifies the program of a plugin.
func PluginFile(p *answer.Plugin) string {
	if p.Shipped {
		return "included"
	}
	return p.SHA256
}

// groupBy groups the brokers with equal values. An empty value is one too.
func groupBy(ids []int32, values []string) (groups [][]int32) {
	var seen []string
	for i, id := range ids {
		if !slices.Contains(seen, values[i]) {
			seen = append(seen, values[i])
			groups = append(groups, nil)
		}
		at := slices.Index(seen, values[i])
		groups[at] = append(groups[at], id)
	}
	return groups
}
