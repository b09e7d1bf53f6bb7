package service

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// callMonitoring passes on the request of a NATS monitoring tool. The asked broker authorises it again.
var callMonitoring = call.New[monitoringArgs, monitoringResult](call.Service, "monitoring")

type monitoringArgs struct {
	Subject  string `json:"subject"`
	Payload  []byte `json:"payload,omitempty"`
	User     string `json:"user,omitempty"`
	Identity string `json:"identity,omitempty"`
	Address  string `json:"address,omitempty"`
}

type monitoringResult struct {
	Answer json.RawMessage `json:"answer,omitempty"` // missing: the request is not for this broker
}

// MonitoringHandler returns this broker's answer to the request of a NATS monitoring tool, or nil if it has none.
type MonitoringHandler func(ctx context.Context, c *Client, subject string, payload []byte) []byte

// SetMonitoring makes h answer the requests that other brokers pass on.
func (s *Service) SetMonitoring(h MonitoringHandler) { s.monitoring.Store(&h) }

func (s *Service) serveMonitoring(ctx context.Context, a monitoringArgs) (monitoringResult, error) {
	handler := s.monitoring.Load()
	if handler == nil {
		return monitoringResult{}, call.ErrStarting
	}
	c := s.NewClient(a.User, nil)
	c.SetLogin(gate.Trusted(a.User, a.Identity))
	c.SetAddress(a.Address)
	return monitoringResult{(*handler)(ctx, c, a.Subject, a.Payload)}, nil
}

// monitoringTime limits the wait for the answer of another broker, which may have to describe thousands of streams.
const monitoringTime = 15 * time.Second

// AskOthers passes the request of a NATS monitoring tool to the other brokers, and calls got concurrently for each answer.
// As with NATS, a broker that is down does not answer, and the tool notices that.
func (m Monitor) AskOthers(ctx context.Context, subject string, payload []byte, got func(answer []byte)) {
	ctx, cancel := context.WithTimeout(ctx, monitoringTime)
	defer cancel()
	args := monitoringArgs{Subject: subject, Payload: payload, User: m.Owner(), Identity: m.Identity(), Address: m.Address()}
	state, _ := m.broker.Peers().State()
	var asks sync.WaitGroup
	for _, other := range state.Members {
		if other.ID == m.broker.ID() || other.Down != nil {
			continue
		}
		asks.Go(func() {
			result, err := broker.AskPatiently(ctx, m.broker.Peers(), callMonitoring, other.ID, args)
			if err != nil {
				m.svc.opt.Logger.Debug("a broker has not answered a monitoring request", "broker", other.ID, "err", err)
			} else if len(result.Answer) > 0 {
				got(result.Answer)
			}
		})
	}
	asks.Wait()
}

// BrokerLink describes the connections with another broker.
type BrokerLink struct {
	Broker  int32
	Address string // at which this broker reaches it
	peer.Traffic
}

// Links describes the connections with the other brokers that can be reached, ordered by broker.
func (m Monitor) Links() (all []BrokerLink) {
	if !m.May(Describe, Cluster()) {
		return nil
	}
	state, _ := m.broker.Peers().State()
	traffic := m.broker.Peers().Traffic()
	for _, other := range state.Members {
		if t, ok := traffic[other.ID]; ok && other.Down == nil {
			all = append(all, BrokerLink{other.ID, other.Peers, t})
		}
	}
	slices.SortFunc(all, func(a, b BrokerLink) int { return int(a.Broker - b.Broker) })
	return all
}

// StoredBytes returns Status.StoredBytes, without examining the broker.
func (m Monitor) StoredBytes() int64 {
	if !m.May(Describe, Cluster()) {
		return 0
	}
	return m.countPartitions()[sumStoredBytes]
}
