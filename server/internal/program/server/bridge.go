//go:build linux || darwin

package server

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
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

// bridges runs the configured bridges and mirrors.
type bridges struct {
	log      *slog.Logger
	launcher launch.Launcher
	server   string // address of this server for them

	links atomic.Pointer[config.Links] // the configuration, which is known before its processes start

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

// processes returns the processes of a configuration, without starting them.
func (b *bridges) processes(links config.Links) (all []*bridgeProcess) {
	add := func(status bridge.Status, options any) {
		text, _ := json.Marshal(options) // cannot fail: texts
		all = append(all, &bridgeProcess{name: status.Name, config: text, last: status})
	}
	for _, c := range links.Bridges {
		if c.Server == "" && c.ServerFile == "" {
			c.Server = b.server
		}
		add(c.Describe(), c)
	}
	for _, m := range links.Mirrors {
		add(m.Describe(), mirror.Config{Mirror: m, Server: b.server})
	}
	return all
}

// LinkConfigs returns the configurations that the processes of bridges and mirrors would receive, by their names. It assumes the
// longest path of a socket.
func LinkConfigs(links config.Links) map[string][]byte {
	const socketPathBytesMax = 107
	b := bridges{server: "unix:" + strings.Repeat("x", socketPathBytesMax)}
	all := make(map[string][]byte)
	for _, p := range b.processes(links) {
		all[p.name] = p.config
	}
	return all
}

// apply starts new bridges and mirrors, stops removed ones, and restarts changed ones.
func (b *bridges) apply(links config.Links) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.links.Store(&links)
	old := b.running
	b.running = b.processes(links)
	var added []*bridgeProcess
	for at, next := range b.running {
		i := slices.IndexFunc(old, func(p *bridgeProcess) bool { return p.name == next.name && bytes.Equal(p.config, next.config) })
		if i < 0 {
			added = append(added, next)
			continue
		}
		b.running[at] = old[i]
		old = slices.Delete(old, i, i+1)
	}
	stopAll(old) // first, because a changed bridge has the name of the old one
	for _, p := range added {
		ctx, cancel := context.WithCancel(context.Background())
		p.cancel = cancel
		p.task.Go(func() { p.run(ctx, b) })
	}
}

// close stops all bridges and waits for them.
func (b *bridges) close() { b.apply(config.Links{}) }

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

func (b *bridges) status(ctx context.Context) []bridge.Status { return b.askAll(ctx, false) }

func (b *bridges) mirrorStatus(ctx context.Context) []bridge.Status { return b.askAll(ctx, true) }

func (b *bridges) mirrorOptions() []bridge.Mirror { return b.links.Load().Mirrors }

// askAll asks all bridges or all mirrors for their status, concurrently. A bridge without a process is waiting.
func (b *bridges) askAll(ctx context.Context, mirrors bool) []bridge.Status {
	b.mu.Lock()
	running := slices.Clone(b.running)
	b.mu.Unlock()
	running = slices.DeleteFunc(running, func(p *bridgeProcess) bool { return strings.HasPrefix(p.name, bridge.MirrorPrefix) != mirrors })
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
