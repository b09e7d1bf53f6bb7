package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

const (
	// delayPause is the time between two searches for delays. A running reader reports those that both have found.
	delayPause = 2 * time.Second
	// delayTopicsMax limits the topics of a pattern that one search examines.
	delayTopicsMax = 20
)

// findDelays returns the delays at some addresses. It ignores errors, which the reader reports.
func findDelays(ctx context.Context, c *trunkline.Client, all []address.Address) (delays []words.Delay) {
	if c.Info().MaxPending == 0 { // tlfake reports neither this limit nor delays
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, shell.ConnectPatience)
	defer cancel()
	for _, addr := range all {
		addr.Position = address.Position{Kind: address.Latest}
		for _, name := range expand(ctx, c, string(addr.Topic)) {
			addr.Topic = []byte(name)
			list, _ := c.Offsets(ctx, addr.String())
			delays = append(delays, lookup.OffsetDelays(name, list)...)
		}
	}
	return delays
}

// expand returns the first topics that a pattern covers, or else the pattern, which may be one of recorded subjects.
func expand(ctx context.Context, c *trunkline.Client, pattern string) []string {
	var names []string
	if address.HasWildcard(pattern) {
		names, _ = lookup.TopicNames(ctx, c)
		names = slices.DeleteFunc(names, func(name string) bool { return !covers(pattern, name) })
	}
	if len(names) == 0 {
		return []string{pattern}
	}
	return names[:min(len(names), delayTopicsMax)]
}

// watchDelays reports each lasting delay at some addresses once, until stop is called.
func (p *printer) watchDelays(ctx context.Context, c *trunkline.Client, all []address.Address) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var task sync.WaitGroup
	task.Go(func() {
		var sightings map[words.Delay]int
		for pause := delayPause / 4; backoff.Sleep(ctx, pause) == nil; pause = delayPause {
			var lasting []words.Delay
			earlier := sightings
			sightings = make(map[words.Delay]int)
			for _, d := range findDelays(ctx, c, all) {
				sightings[d] = earlier[d] + 1
				if sightings[d] == 2 {
					lasting = append(lasting, d)
				}
			}
			if len(lasting) > 0 { // Shell.Note would flush the output, which belongs to the reader
				fmt.Fprintln(p.shell.Stderr, lookup.DelayNote(ctx, c, lasting))
			}
		}
	})
	return func() {
		cancel()
		task.Wait()
	}
}
