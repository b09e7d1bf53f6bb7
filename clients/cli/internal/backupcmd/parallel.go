package backupcmd

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

const (
	// connectionsMax limits the steps that a restore sends at the same time. Concurrent steps share the server's fsyncs.
	connectionsMax = 8
	// stepsPerConnection is the number of small steps that are worth a further connection and its login.
	stepsPerConnection = 16
)

// connectionsFor returns how many connections share some small steps.
func connectionsFor(steps int) int { return min(1+steps/stepsPerConnection, connectionsMax) }

// forEach calls step for each number below count, over at most so many connections. It stops at the first error.
func (r *restoring) forEach(ctx context.Context, count, connections int, step func(ctx context.Context, c *trunkline.Client, i int) error) error {
	var taken atomic.Int64
	tasks, ctx := errgroup.WithContext(ctx)
	for n := range min(count, connections) {
		c := r.client
		if n > 0 {
			var err error
			if c, err = r.shell.Dial(ctx); err != nil {
				break // fewer connections also do the work
			}
			defer c.Close()
		}
		tasks.Go(func() error {
			for i := int(taken.Add(1)) - 1; i < count; i = int(taken.Add(1)) - 1 {
				if err := step(ctx, c, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return tasks.Wait()
}
