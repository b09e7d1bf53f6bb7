package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Bridges lists bridges.
type Bridges struct {
	Bridges []Bridge `json:"bridges"`
}

// Bridge describes a bridge to another messaging system.
type Bridge struct {
	Name  string       `json:"name"`
	NATS  string       `json:"nats"`
	State string       `json:"state"`
	Error string       `json:"error,omitempty"`
	Flows []BridgeFlow `json:"flows"`

	DeadLetter string `json:"dead_letter"`
}

// BridgeFlow describes one import or export of a bridge.
type BridgeFlow struct {
	Direction string  `json:"direction"`
	From      string  `json:"from"`
	To        string  `json:"to"`
	Group     string  `json:"group,omitempty"`
	State     string  `json:"state"`
	Since     string  `json:"since,omitempty"`
	Error     string  `json:"last_error,omitempty"`
	ErrorAt   string  `json:"last_error_at,omitempty"`
	Messages  int64   `json:"messages"`
	Bytes     int64   `json:"bytes"`
	Rate      float64 `json:"rate"`
	Lag       int64   `json:"lag"`
	Looped    int64   `json:"looped"`
	Dropped   int64   `json:"dropped"`
	Restarts  int64   `json:"restarts"`
	GivenUp   int64   `json:"given_up"`
}

// Bridges returns all bridges in the order of the configuration.
func (s *Service) Bridges(ctx context.Context) Bridges {
	list := Bridges{Bridges: []Bridge{}}
	if s.ListBridges == nil {
		return list
	}
	for _, b := range s.ListBridges(ctx) {
		list.Bridges = append(list.Bridges, describeBridge(b))
	}
	return list
}

// Bridge returns one bridge.
func (s *Service) Bridge(ctx context.Context, name string) (Bridge, *errcode.Error) {
	for _, b := range s.Bridges(ctx).Bridges {
		if b.Name == name {
			return b, nil
		}
	}
	return Bridge{}, errcode.New(errcode.UnknownBridge, fmt.Sprintf("there is no bridge %s", clip(name)), "BRIDGE LIST shows what there is")
}

func describeBridge(b bridge.Status) Bridge {
	d := Bridge{Name: b.Name, NATS: b.NATS, State: b.State, Error: b.Error, Flows: []BridgeFlow{}, DeadLetter: b.DeadLetter}
	for _, f := range b.Flows {
		d.Flows = append(d.Flows, BridgeFlow{
			Direction: f.Direction, From: f.From, To: f.To, Group: f.Group, State: f.State, Since: formatTime(f.Since), Error: f.Error, ErrorAt: formatTime(f.ErrorAt),
			Messages: f.Messages, Bytes: f.Bytes, Rate: f.Rate, Lag: f.Lag, Looped: f.Looped, Dropped: f.Dropped, Restarts: f.Restarts, GivenUp: f.GivenUp,
		})
	}
	return d
}

// formatTime returns "" for no time.
func formatTime(t *time.Time) string {
	if t == nil {
		return ""
	}
	return timestamp.Milli(t.UnixMilli()).String()
}
