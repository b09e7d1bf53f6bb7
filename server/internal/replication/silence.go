package replication

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// detectSilence polls the connections to other brokers until ctx ends. It closes the connections of a silent broker, so
// that forwarded requests fail, and so that both brokers notice a cut of only one direction.
func (m *Manager) detectSilence(ctx context.Context) {
	if m.opt.Silence == 0 {
		return
	}
	limit := int((m.opt.Silence + peer.HeartbeatEvery - 1) / peer.HeartbeatEvery)
	for backoff.AwaitTick(ctx, peer.HeartbeatEvery) {
		poll := replica.Poll{Senders: make(map[int32]bool), Others: m.otherBrokers(), Limit: limit}
		for _, mesh := range m.opt.Meshes() {
			mesh.Senders(poll.Senders)
		}
		silence, timedOut := m.silence().After(poll)
		m.presumedDead.silence.Store(&silence)
		if slices.ContainsFunc(poll.Others, silence.Suspects) {
			m.presumedDead.due.Raise()
		}
		for _, broker := range timedOut {
			m.log.Warn("a broker has sent nothing within cluster.silence_timeout", "broker", broker, "timeout", m.opt.Silence.String())
			for _, mesh := range m.opt.Meshes() {
				mesh.Disconnect(broker)
			}
		}
	}
}

func (m *Manager) otherBrokers() []int32 {
	return slices.DeleteFunc(slices.Collect(maps.Keys(*m.live.Load())), func(broker int32) bool { return broker == m.opt.Broker })
}

func (m *Manager) silence() replica.Silence {
	if s := m.presumedDead.silence.Load(); s != nil {
		return *s
	}
	return replica.Silence{}
}

// disconnectTime returns how long the connections of a silent broker stay open.
func (m *Manager) disconnectTime() time.Duration {
	if m.presumedDead.silence.Load() == nil {
		return peer.SilenceMax
	}
	return min(m.opt.Silence, peer.SilenceMax)
}
