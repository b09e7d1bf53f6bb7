//go:build linux || darwin

package server

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// health holds the result of /readyz.
type health struct {
	ready atomic.Pointer[web.Readiness]
	data  atomic.Pointer[datadir.Dir] // nil: it is not open yet
}

// is has another ask why the server does not serve.
func (h *health) is(ready web.Readiness) { h.ready.Store(&ready) }

// isNot says why the server does not serve.
func (h *health) isNot(why string) { h.is(func(web.Probe) error { return errors.New(why) }) }

// now leaves the reasons out once there are users, because they have names and addresses, and a probe needs no login.
func (h *health) now(probe web.Probe) error {
	err := (*h.ready.Load())(probe)
	if data := h.data.Load(); err == nil || data == nil || !data.HasUsers() {
		return err
	}
	if _, serves := errors.AsType[web.Warnings](err); serves {
		return web.Warnings{"there are problems, which trunkline doctor shows"}
	}
	return service.ErrNotReady
}

// readiness returns the result of /readyz for a broker that has started.
func readiness(b *broker.Broker, probe web.Probe) error {
	err := b.Ready()
	isAllowed := probe.AllowFull && errors.Is(err, pluginpool.ErrFull)
	if err != nil && !isAllowed {
		return err
	}
	if state, _ := b.Peers().State(); probe.CaughtUp && state.CatchingUp != nil {
		return fmt.Errorf("catching up: %w", state.CatchingUp)
	}
	var warnings web.Warnings
	for _, p := range b.Health().Own().Problems {
		if p.Kind != broker.ProblemAccess { // a stranger must not learn that
			warnings = append(warnings, p.What)
		}
	}
	if len(warnings) == 0 {
		return nil
	}
	return warnings
}
