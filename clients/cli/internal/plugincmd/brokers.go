package plugincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
)

// Broker is a broker of a cluster with its plugins.
type Broker struct {
	trunkline.ClusterBroker
	Plugins []trunkline.Plugin
	Err     error // why they are not known
}

// find returns a plugin by KIND/NAME, or nil.
func (b *Broker) find(name string) *trunkline.Plugin {
	if i := slices.IndexFunc(b.Plugins, func(p trunkline.Plugin) bool { return nameOf(&p) == name }); i >= 0 {
		return &b.Plugins[i]
	}
	return nil
}

func nameOf(p *trunkline.Plugin) string { return p.Kind + "/" + p.Name }

// members returns the brokers of a cluster in the order of their ids, or none for a server that is alone.
func members(ctx context.Context, c *trunkline.Client) ([]trunkline.ClusterBroker, error) {
	info, err := c.ClusterInfo(ctx)
	if err != nil || len(info.Brokers) < 2 {
		return nil, err
	}
	return slices.SortedFunc(slices.Values(info.Brokers), func(a, b trunkline.ClusterBroker) int { return int(a.ID - b.ID) }), nil
}

// Survey returns the brokers with their plugins.
func Survey(ctx context.Context, c *trunkline.Client, of []trunkline.ClusterBroker) []Broker {
	all := make([]Broker, len(of))
	var asks sync.WaitGroup
	for i, m := range of {
		b := &all[i]
		if b.ClusterBroker = m; m.State == "down" {
			b.Err = errors.New("it is down")
			continue
		}
		asks.Go(func() { b.Plugins, b.Err = c.PluginsAt(ctx, m.ID) })
	}
	asks.Wait()
	return all
}

// Difference is a property in which the brokers differ for one plugin.
type Difference = doctor.Difference

// Differences compares the brokers that have answered.
func Differences(brokers []Broker) []Difference {
	var answered []doctor.Inventory
	for _, b := range brokers {
		if b.Err == nil {
			answered = append(answered, doctor.Inventory{Broker: b.ID, Plugins: b.Plugins})
		}
	}
	return doctor.Differences(answered)
}

// comparison is the part of a command's JSON that concerns the other brokers.
type comparison struct {
	Differences []Difference `json:"differences,omitempty"`
	Unknown     []int32      `json:"unknown_brokers,omitempty"` // their plugins are not known
	brokers     []Broker
}

// compare surveys the cluster for one plugin, or for all if name is empty.
func compare(ctx context.Context, c *trunkline.Client, name string) (found comparison, _ error) {
	all, err := members(ctx, c)
	found.brokers = Survey(ctx, c, all)
	found.Differences = slices.DeleteFunc(Differences(found.brokers), func(d Difference) bool { return name != "" && d.Plugin != name })
	for _, b := range found.brokers {
		if b.Err != nil {
			found.Unknown = append(found.Unknown, b.ID)
		}
	}
	return found, err
}

// version is a program of a third-party plugin with the brokers that have it.
type version struct {
	Plugin  string  `json:"plugin"`
	Version string  `json:"version"`
	SHA256  string  `json:"sha256"`
	Brokers []int32 `json:"brokers"`
}

// versionsOf returns the versions in the order of their plugins.
func versionsOf(brokers []Broker) (all []version) {
	for _, b := range brokers {
		for _, p := range b.Plugins {
			if p.Shipped {
				continue
			}
			i := slices.IndexFunc(all, func(v version) bool { return v.Plugin == nameOf(&p) && v.SHA256 == p.SHA256 })
			if i < 0 {
				i = len(all)
				all = append(all, version{Plugin: nameOf(&p), SHA256: p.SHA256})
			}
			all[i].Version = cmp.Or(all[i].Version, p.Version) // a broker may not have started the plugin yet
			all[i].Brokers = append(all[i].Brokers, b.ID)
		}
	}
	slices.SortStableFunc(all, func(a, b version) int { return cmp.Compare(a.Plugin, b.Plugin) })
	return all
}

func (s *commands) printVersions(all []version) error {
	if len(all) == 0 {
		return nil
	}
	fmt.Fprintln(s.Out)
	t := s.Table()
	t.Row("THIRD PARTY", "VERSION", "FILE", "BROKERS")
	for _, v := range all {
		t.Row(v.Plugin, v.Version, fmt.Sprintf("%.12s", v.SHA256), strings.Trim(fmt.Sprint(v.Brokers), "[]"))
	}
	return t.Flush()
}

// printComparison prints nothing for a server that is alone.
func (s *commands) printComparison(found comparison) {
	if len(found.brokers) > 0 && len(found.Differences)+len(found.Unknown) == 0 {
		fmt.Fprintf(s.Out, "all %d brokers use the same files and configurations\n", len(found.brokers))
	}
	for _, d := range found.Differences {
		s.Printer().Linef("%s", d)
	}
	for _, b := range found.brokers {
		if b.Err != nil {
			s.Printer().Linef("the plugins of broker %d are not known: %v", b.ID, b.Err)
		}
	}
}
