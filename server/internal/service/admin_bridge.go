package service

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// listBridges returns all bridges in the order of the configuration.
func (a bridgeAdmin) listBridges(ctx context.Context, _ request.ListBridges) (answer.Bridges, *errcode.Error) {
	list := answer.Bridges{Bridges: []answer.Bridge{}}
	if a.svc.opt.Bridges == nil {
		return list, nil
	}
	for _, b := range a.svc.opt.Bridges(ctx) {
		list.Bridges = append(list.Bridges, describeBridge(b))
	}
	return list, nil
}

func (a bridgeAdmin) bridgeInfo(ctx context.Context, r request.BridgeInfo) (answer.Bridge, *errcode.Error) {
	list, err := a.listBridges(ctx, request.ListBridges{})
	for _, b := range list.Bridges {
		if b.Name == r.Name {
			return b, nil
		}
	}
	return answer.Bridge{}, cmp.Or(err,
		errcode.New(errcode.UnknownBridge, fmt.Sprintf("there is no bridge %s", errcode.Clip(r.Name)), "BRIDGE LIST shows the bridges"))
}

func describeBridge(b bridge.Status) answer.Bridge {
	d := answer.Bridge{Name: b.Name, NATS: b.NATS, State: b.State, Error: b.Error, Flows: []answer.BridgeFlow{}, DeadLetter: b.DeadLetter}
	for _, f := range b.Flows {
		d.Flows = append(d.Flows, answer.BridgeFlow{
			Direction: f.Direction, From: f.From, To: f.To, Group: f.Group, State: f.State,
			Since: formatTime(f.Since), LastError: f.Error, LastErrorAt: formatTime(f.ErrorAt),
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
