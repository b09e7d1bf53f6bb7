package doctor

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// pluginsPatience is long, because a broker hashes all programs for its first list.
const pluginsPatience = 10 * Patience

func (d *Report) plugins(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pluginsPatience)
	defer cancel()
	list, err := ask(ctx, d.source, request.ListPlugins{Broker: request.AnyBroker})
	if d.isForbidden("plugins", err) {
		return
	}
	if err != nil {
		d.Warn("plugins", fixRetry, "the server does not list its plugins: list plugins: %v", err)
		return
	}
	ready := 0
	idle := 0
	for _, p := range list.Plugins {
		name := p.Kind + "/" + p.Name
		why := ""
		if p.LastError != "" {
			why = "; the last error: " + p.LastError
		}
		if p.LastErrorAt != "" {
			why += " (at " + p.LastErrorAt + ")"
		}
		switch {
		case p.State == "ready" && p.Restarts > p.Reloads:
			ready++
			d.Warn("plugins", "the server's log says when and why; trunkline plugin info "+errcode.Quote(name), "%s is ready, restarts: %d%s",
				name, p.Restarts-p.Reloads, why)
		case p.State == "ready" && p.Reloads > 0:
			ready++
			d.add(answer.FindingOK, "plugins", "nothing; the reloads were requested", fmt.Sprintf("%s is ready, reloads: %d", name, p.Reloads))
		case p.State == "ready":
			ready++
		case p.State == "stopped" && p.LastError == "": // not needed yet
			idle++
		default:
			d.Fail("plugins", "the server's log has details; trunkline plugin reload "+errcode.Quote(name)+" tries again", "%s is %s%s", name, p.State, why)
		}
	}
	d.OK("plugins", "%d running, %d not needed now", ready, idle)
}

// comparePlugins looks for plugins in use that differ between brokers. The brokers report missing ones themselves.
func (d *Report) comparePlugins(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pluginsPatience)
	defer cancel()
	running := slices.DeleteFunc(slices.Clone(d.members), func(b answer.ClusterBroker) bool { return b.State != answer.StateRunning })
	if len(running) < 2 {
		return
	}
	lists := make([]*answer.Plugins, len(running))
	failures := make([]error, len(running))
	var calls sync.WaitGroup
	for i, b := range running {
		calls.Go(func() { lists[i], failures[i] = ask(ctx, d.source, request.ListPlugins{Broker: b.ID}) })
	}
	calls.Wait()
	var answered []Inventory
	for i, list := range lists {
		if !d.isUnchecked("plugins", fmt.Sprintf("list the plugins of broker %d", running[i].ID), failures[i]) {
			answered = append(answered, Inventory{Broker: running[i].ID, Plugins: list.Plugins})
		}
	}
	for _, diff := range Differences(answered) {
		if diff.Running && diff.In != "presence" {
			d.Warn("plugins", "give all brokers the same plugin file and configuration, then run trunkline plugin reload "+errcode.Quote(diff.Plugin)+
				" --all", "%s", diff)
		}
	}
}
