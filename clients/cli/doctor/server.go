package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/clients/cli/bridgecmd"
	"github.com/trunkline-mq/trunkline/clients/cli/clustercmd"
	"github.com/trunkline-mq/trunkline/clients/cli/plugincmd"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func (d *Report) plugins(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, 10*Patience) // for its first list, the server hashes all programs
	defer cancel()
	plugins, err := c.Plugins(ctx)
	if d.isForbidden("plugins", err) {
		return
	}
	if err != nil {
		fix := "try again; if it stays, the server's log says more"
		if errors.Is(err, trunkline.ErrNotSupported) {
			fix = "use a newer server"
		}
		d.Warn("plugins", fix, "the server does not list its plugins: %v", err)
		return
	}
	ready, idle := 0, 0
	for _, p := range plugins {
		name, why := p.Kind+"/"+p.Name, ""
		if p.LastError != "" {
			why = "; the last error: " + p.LastError
		}
		if p.LastErrorAt != "" {
			why += " (at " + p.LastErrorAt + ")"
		}
		switch {
		case p.State == "ready" && p.Restarts > p.Reloads:
			ready++
			d.Warn("plugins", "the server's log says when and why; trunkline plugin info "+name, "%s is ready, restarts: %d%s", name, p.Restarts-p.Reloads, why)
		case p.State == "ready" && p.Reloads > 0:
			ready++
			d.add(answer.FindingOK, "plugins", "nothing; they were requested", fmt.Sprintf("%s is ready, reloads: %d", name, p.Reloads))
		case p.State == "ready":
			ready++
		case p.State == "stopped" && p.LastError == "": // not needed yet
			idle++
		default:
			d.Fail("plugins", "the server's log says more; trunkline plugin reload "+name+" tries again", "%s is %s%s", name, p.State, why)
		}
	}
	d.OK("plugins", "%d running, %d not needed now", ready, idle)
}

// comparePlugins looks for plugins in use that differ between brokers. The brokers report missing ones themselves.
func (d *Report) comparePlugins(ctx context.Context, c *trunkline.Client) {
	running := slices.DeleteFunc(slices.Clone(d.members), func(b trunkline.ClusterBroker) bool { return b.State != "running" })
	if len(running) < 2 {
		return
	}
	for _, diff := range plugincmd.Differences(plugincmd.Survey(ctx, c, running)) {
		if diff.Running && diff.In != "presence" {
			d.Warn("plugins", "give all brokers the same, then run trunkline plugin reload "+diff.Plugin+" --all", "%s", diff)
		}
	}
}

// cluster looks for brokers that are missing, configured wrongly, or report problems.
func (d *Report) cluster(whole context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(whole, Patience)
	defer cancel()
	info, err := c.ClusterInfo(ctx)
	if d.isForbidden("cluster", err) || errors.Is(err, trunkline.ErrNotSupported) { // an older server
		return
	}
	if err != nil {
		d.Fail("cluster", "try again; if it stays, the server's log says more", "%v", err)
		return
	}
	if info.Level > 0 {
		d.brokers, d.members = len(info.Brokers), info.Brokers
		d.offline = make(map[string]bool)
		for _, p := range info.Offline {
			d.offline[fmt.Sprintf("%s/%d", p.Topic, p.Partition)] = true
		}
	}
	saidFull := info.Level == 0 && slices.ContainsFunc(d.findings, func(f answer.Finding) bool { return f.Fix == FixFull })
	info.Problems = slices.DeleteFunc(info.Problems, func(p trunkline.Problem) bool { // other checks report these
		return p.Kind == "disk_full" && saidFull || p.Kind == "stalled_bridges" && !(d.inside && d.brokers > 1) || p.Kind == "given_up_records"
	})
	found := clustercmd.Examine(info)
	if d.inside {
		found = append(found, clustercmd.ExamineDamage(ctx, c, withoutPorts(*info))...)
	} else {
		found = append(found, clustercmd.ExamineDamage(ctx, c, info)...)
	}
	for _, f := range found {
		if f.Failed {
			d.Fail("cluster", f.Fix, "%s", f.What)
		} else {
			d.Warn("cluster", f.Fix, "%s", f.What)
		}
	}
	for _, n := range info.Notes {
		d.Note("security", n.Fix, "%s", n.What)
	}
	d.comparePlugins(ctx, c)
	d.kafka(whole, info.Brokers)
	if info.Level > 0 && len(found) == 0 {
		if len(info.Brokers) == 1 {
			d.OK("cluster", "1 broker runs")
		} else {
			d.OK("cluster", "%d brokers run", len(info.Brokers))
		}
	}
}

// topicsExamined bounds how many topics are looked at one by one.
const topicsExamined = 1000

func (d *Report) topics(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, 10*Patience)
	defer cancel()
	topics, err := c.Topics(ctx)
	if err != nil {
		d.Fail("topics", "try again; if it stays, the server's log says more", "%v", err)
		return
	}
	for _, f := range clustercmd.ExamineTopics(d.brokers, topics) {
		d.Warn("topics", f.Fix, "%s", f.What)
	}
	d.ignoredConfigs(topics)
	partitions, offline := 0, 0
	for i, t := range topics {
		if i == topicsExamined {
			d.Warn("topics", "trunkline topic info NAME looks at one", "only the first %d of %d topics were looked at", i, len(topics))
			break
		}
		whole, err := c.TopicInfo(ctx, t.Name)
		if errors.Is(err, trunkline.ErrNotFound) { // deleted meanwhile
			continue
		}
		if err != nil {
			d.Fail("topics", "try again; if it stays, the server's log says more", "%v", err)
			return
		}
		for _, p := range whole.Partitions {
			if partitions++; p.Log == nil || p.Error != "" {
				offline++
				address := fmt.Sprintf("%s/%d", t.Name, p.Partition)
				if d.offline[address] {
					continue
				}
				d.Fail("topics", "trunkline get "+address+" shows the reason and what to do", "%s is offline: %s", address, p.Error)
			} else if p.Log.Bytes > d.largest.bytes && whole.Settings["storage"] != "memory" {
				d.largest.address, d.largest.bytes = fmt.Sprintf("%s/%d", t.Name, p.Partition), p.Log.Bytes
			}
		}
	}
	if offline == 0 {
		d.OK("topics", "%d with %d partitions", len(topics), partitions)
	}
}

// bridges looks for bridges that wait or lose messages.
func (d *Report) bridges(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	bridges, err := c.Bridges(ctx)
	if d.isForbidden("bridges", err) || errors.Is(err, trunkline.ErrNotSupported) { // an older server
		return
	}
	if err != nil {
		d.Fail("bridges", "try again; if it stays, the server's log says more", "%v", err)
		return
	}
	others := d.members
	if d.inside { // they report stalled bridges as problems
		others = nil
	}
	count, found := bridgecmd.Examine(ctx, c, bridges, others)
	for _, f := range found {
		d.Warn("bridges", f.Fix, "%s", f.What)
	}
	if count > 0 && len(found) == 0 {
		d.OK("bridges", "%d", count)
	}
}

// withoutPorts returns a cluster whose brokers cannot be dialled.
func withoutPorts(c trunkline.Cluster) *trunkline.Cluster {
	c.Brokers = slices.Clone(c.Brokers)
	for i := range c.Brokers {
		c.Brokers[i].Port = 0
	}
	return &c
}
