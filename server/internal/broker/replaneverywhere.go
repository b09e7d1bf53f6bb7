package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
)

// planArgs are the arguments of callPlan.
type planArgs struct {
	Topic string `json:"topic"`
	pluginpool.ConfigID
	Partitions int32  `json:"partitions"`
	Settings   string `json:"settings,omitempty"` // the result of partitioning.Settings.Stored
	IsNew      bool   `json:"new,omitempty"`      // the configuration must be in the broker's file
}

// tryPlan answers callPlan. A plugin that is still starting is no error.
func (pl *Plugins) tryPlan(ctx context.Context, a planArgs) error {
	settings, fault := partitioning.Parse(a.Settings)
	if fault == nil && a.IsNew {
		fault = pl.pool.Prepare(a.ConfigID)
	}
	if fault != nil {
		return errcode.New(errcode.UnknownPlugin, fault.What, "")
	}
	_, _, err := pl.pool.Plan(ctx, pluginpool.PlanRequest{Topic: a.Topic, Partitions: a.Partitions, ConfigID: a.ConfigID, Settings: settings})
	if err != nil && !errors.Is(err, pluginpool.ErrNotUpYet) {
		return errcode.New(errcode.UnknownPlugin, errcode.From(err, errcode.PartitionerUnavailable).What, "")
	}
	return nil
}

// requireEverywhere starts the partitioner of a called plan on all running brokers. It returns an error if some lack it, refuse
// the settings, or lack a new configuration. Brokers that do not answer count by what they have announced.
func (pt *partitioners) requireEverywhere(ctx context.Context, next *nextPlan, isNewConfig bool) error {
	r := &next.request
	if next.Kind != partition.KindCalled || pluginpool.IsShipped(pluginpool.KindPartitioner, r.Partitioner) {
		return nil
	}
	plugin := request.Plugin{Kind: pluginpool.KindPartitioner, Name: r.Partitioner}
	state := "is missing"
	ask := func(ctx context.Context, broker int32) error {
		_, err := callStart.Ask(ctx, pt.peers.cluster, broker, pluginArgs{Plugin: plugin})
		return err
	}
	if isNewConfig || !r.Settings.IsEmpty() {
		state = "is missing or differs"
		args := planArgs{ConfigID: r.ConfigID, Topic: r.Topic, Partitions: r.Partitions, Settings: r.Settings.Stored(), IsNew: isNewConfig}
		args.Digest = next.process.Digests.Config
		ask = func(ctx context.Context, broker int32) error {
			_, err := callPlan.Ask(ctx, pt.peers.cluster, broker, args)
			return err
		}
	}
	lacking := pt.findLacking(ctx, plugin, ask)
	if len(lacking) == 0 {
		return nil
	}
	var names []string
	ids := slices.Sorted(maps.Keys(lacking))
	for _, id := range ids {
		names = append(names, fmt.Sprint("broker ", id))
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("%s %s on %s: %s", plugin, state, strings.Join(names, " and "), lacking[ids[0]]),
		"nothing was changed; give every broker the same program and configuration, then try again")
}

// findLacking returns the reasons of the other brokers that answer UNKNOWN_PLUGIN, or that are silent and have not announced
// the plugin.
func (pt *partitioners) findLacking(ctx context.Context, plugin request.Plugin, ask func(context.Context, int32) error) map[int32]string {
	ctx, cancel := context.WithTimeout(ctx, startWait+askTime)
	defer cancel()
	state, _ := pt.peers.State()
	lacking := make(map[int32]string)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for _, m := range state.Members {
		if m.ID == pt.peers.id() || m.Down != nil {
			continue
		}
		asks.Go(func() {
			fault, answered := errors.AsType[*errcode.Error](ask(ctx, m.ID))
			mu.Lock()
			defer mu.Unlock()
			if answered && fault.Code == errcode.UnknownPlugin {
				lacking[m.ID] = fault.What
			} else if ctx.Err() != nil && !slices.Contains(m.Plugins, plugin.String()) {
				lacking[m.ID] = "it is not announced"
			}
		})
	}
	asks.Wait()
	return lacking
}
