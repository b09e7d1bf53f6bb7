//go:build linux

package server

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

const (
	// bridgeStatusTimeout is the deadline for the status of a bridge.
	bridgeStatusTimeout = time.Second
	// bridgeShutdownTimeout is longer than a bridge waits for the outcome of its messages.
	bridgeShutdownTimeout = 4 * time.Second
	// bridgeRestartMax is the longest pause after crashes. Meanwhile, messages of core subjects are lost.
	bridgeRestartMax = 5 * time.Second
)

// bridgePauses are the pauses between attempts to start a bridge that has not started.
var bridgePauses = backoff.Backoff{Min: 500 * time.Millisecond, Max: 30 * time.Second}

// bridges runs the configured bridges.
type bridges struct {
	log      *slog.Logger
	launcher launch.Launcher
	server   string // address of this server for them

	mu      iolock.Mutex     // held while bridges stop
	running []*bridgeProcess // guarded by mu; in the order of the configuration
}

// bridgeProcess keeps the process of one bridge running.
type bridgeProcess struct {
	name   string
	config []byte // as the process receives it
	cancel context.CancelFunc
	task   sync.WaitGroup

	mu         sync.Mutex
	supervisor launch.Supervisor                            // guarded by mu; the newest one
	ask        func(context.Context) (bridge.Status, error) // guarded by mu; nil while the process is not ready
	last       bridge.Status                                // guarded by mu; the newest answer of the process
}

// apply starts new bridges, stops removed ones, and restarts changed ones.
func (b *bridges) apply(configs []bridge.Config) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.running
	b.running = nil
	var added []*bridgeProcess
	for _, c := range configs {
		if c.Server == "" && c.ServerFile == "" {
			c.Server = b.server
		}
		text, _ := json.Marshal(c) // cannot fail: texts
		i := slices.IndexFunc(old, func(p *bridgeProcess) bool { return p.name == c.Name && string(p.config) == string(text) })
		if i >= 0 {
			b.running = append(b.running, old[i])
			old = slices.Delete(old, i, i+1)
			continue
		}
		p := &bridgeProcess{name: c.Name, config: text, last: c.Describe()}
		b.running, added = append(b.running, p), append(added, p)
	}
	stopAll(old) // first, because a changed bridge has the name of the old one
	for _, p := range added {
		ctx, cancel := context.WithCancel(context.Background())
		p.cancel = cancel
		p.task.Go(func() { p.run(ctx, b) })
	}
}

// close stops all bridges and waits for them.
func (b *bridges) close() { b.apply(nil) }

func stopAll(all []*bridgeProcess) {
	for _, p := range all {
		p.cancel()
	}
	for _, p := range all {
		p.task.Wait()
	}
}

// run starts the process until that succeeds. Then its supervisor restarts it.
func (p *bridgeProcess) run(ctx context.Context, b *bridges) {
	for failures := 1; ; failures++ {
		sup := b.launcher.Supervise(launch.Spec{
			Kind: launch.KindBridge, Name: p.name, Config: p.config,
			OnUp: func(_ context.Context, inst *launch.Instance) error {
				p.connected(inst.Bridge)
				return nil
			},
			OnDown: func(*launch.Instance, error) { p.connected(nil) },
		}, host.Options{Logger: b.log, ShutdownTimeout: bridgeShutdownTimeout, BackoffMax: bridgeRestartMax})
		p.mu.Lock()
		p.supervisor = sup
		p.mu.Unlock()
		err := sup.Start(ctx)
		if err == nil {
			_ = sup.Run(ctx) // it fails only without a start
			return
		}
		if ctx.Err() != nil {
			return
		}
		b.log.Warn("bridge did not start; will retry", "bridge", p.name, "err", err)
		if bridgePauses.Wait(ctx, failures) != nil {
			return
		}
	}
}

// connected sets the function that asks the process for its status.
func (p *bridgeProcess) connected(ask func(context.Context) (bridge.Status, error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ask = ask
}

// status asks all bridges for their status, concurrently. A bridge without a process is waiting.
func (b *bridges) status(ctx context.Context) []bridge.Status {
	b.mu.Lock()
	running := slices.Clone(b.running)
	b.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, bridgeStatusTimeout)
	defer cancel()
	all := make([]bridge.Status, len(running))
	var tasks sync.WaitGroup
	for i, p := range running {
		tasks.Go(func() { all[i] = p.status(ctx) })
	}
	tasks.Wait()
	return all
}

// status returns the state of the bridge. Without an answer of the process, the flows keep their last counters.
func (p *bridgeProcess) status(ctx context.Context) bridge.Status {
	p.mu.Lock()
	ask, sup, st := p.ask, p.supervisor, p.last
	p.mu.Unlock()
	st.State, st.Error = bridge.StateStarting, ""
	if ask != nil {
		answer, err := ask(ctx)
		if err == nil {
			answer.Name, answer.DeadLetter = st.Name, st.DeadLetter
			for i := range min(len(answer.Flows), len(st.Flows)) {
				answer.Flows[i].Group = st.Flows[i].Group
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			p.last = answer
			return answer
		}
		st.State, st.Error = bridge.StateWaiting, "the process of the bridge does not answer: "+err.Error()
	} else if sup != nil {
		if process := sup.Status(); process.LastError != "" {
			st.State, st.Error = bridge.StateWaiting, "the process of the bridge does not run: "+process.LastError
		}
	}
	st.Flows = slices.Clone(st.Flows)
	for i := range st.Flows {
		f := &st.Flows[i]
		f.State, f.Since, f.Error, f.ErrorAt, f.Rate, f.Lag = st.State, nil, st.Error, nil, 0, -1
	}
	return st
}
