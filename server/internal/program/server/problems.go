//go:build linux || darwin

package server

import (
	"context"
	"fmt"
	"maps"
	"runtime/metrics"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

const (
	problemsPause = time.Second
	// givenUpFor is how long a record that was given up counts as a problem.
	givenUpFor = time.Hour
)

// reportProblems passes stalled bridges, given-up records, expiring certificates and the metadata plugin's warnings to
// the broker until ctx ends. So a request for its health waits neither for another process nor for a group.
func (s *Server) reportProblems(ctx context.Context) {
	b := s.broker
	openStore, isRemote := s.opt.Config.OpenStore()
	recent := rises{}
	for {
		select {
		case <-backoff.NextTick(problemsPause):
		case <-ctx.Done():
			return
		}
		var stalled []string
		counts := make(map[string]int64)
		for name, n := range s.groups.GivenUp() {
			counts["group "+name] = n
		}
		for _, link := range s.bridges.status(ctx) {
			for _, f := range link.Flows {
				if counts["bridge "+link.Name] += f.GivenUp; f.State == bridge.StateWaiting {
					stalled = append(stalled, fmt.Sprintf("bridge %s waits with its %s from %s: %s", link.Name, f.Direction, f.From, f.Error))
				}
			}
		}
		givenUp := recent.update(counts, time.Now())
		for i, name := range givenUp {
			givenUp[i] = fmt.Sprintf("%s has given up on records, %d so far", name, counts[name])
		}
		found := broker.Reported{StalledBridges: stalled, GivenUp: givenUp, Metadata: metadataWarnings(ctx, b), Access: s.accessWarnings(b.Users().Current())}
		found.Metadata = append(found.Metadata, flagWarnings(s.opt.Config)...)
		found.Expiring, found.Expired = s.certs.problems(time.Now())
		found.OpenStore = metadata.Warning{What: openStore.What, Fix: openStore.Fix}
		found.OpenStoreIsNote = openStore.What != "" && (!isRemote || !s.service.Gate().HasUsers()) // without users, the broker is as open as its store
		found.Memory = broker.Memory{Used: processBytes(), Limit: s.opt.Config.Limits.Memory}
		found.ServedMonitoring = s.monitor.IsServedByClient()
		s.service.Sources().Report(&found)
		b.Health().Report(found)
	}
}

// flagWarnings reports the flags of a recovery, which would prevent the next recovery.
func flagWarnings(cfg config.Config) []metadata.Warning {
	if !cfg.Recovery.Wanted {
		return nil
	}
	flags := "--recover-metadata"
	if len(cfg.Recovery.LostBrokers) > 0 {
		flags += " and --lost-brokers"
	}
	return []metadata.Warning{{
		What: "it runs with " + flags + ", and cannot take part in another recovery until it has started without the recovery flags",
		Fix:  "remove " + flags + ", and restart these brokers one at a time; see docs/guides/recovery.md",
	}}
}

// processBytes returns the memory that the Go runtime holds, without mapped files.
func processBytes() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}

// metadataWarnings returns what the metadata plugin of a cluster has found in its backend.
func metadataWarnings(ctx context.Context, b *broker.Broker) []metadata.Warning {
	if _, joined := b.Peers().State(); !joined {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, problemsPause)
	defer cancel()
	s, err := b.Metadata(ctx)
	if err != nil { // the broker reports that the store is away
		return nil
	}
	d, _ := s.Describe(ctx) // the same
	return d.Warnings.All()
}

// rises remembers when counters have last risen.
type rises map[string]rise

type rise struct {
	count int64
	at    time.Time
}

// update returns the sorted names of the counters that have risen within givenUpFor.
func (r rises) update(counts map[string]int64, now time.Time) (names []string) {
	maps.DeleteFunc(r, func(name string, last rise) bool { return counts[name] < last.count })
	for name, count := range counts {
		if count > r[name].count {
			r[name] = rise{count, now}
		}
		if count > 0 && now.Sub(r[name].at) < givenUpFor {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
