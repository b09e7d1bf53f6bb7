package command

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// moveUsage has the arguments of each request.
var moveUsage = map[request.MoveAction]string{
	request.ListMoves:   "[<broker>|<topic>/<partition>]",
	request.CancelMoves: "[<broker>|<topic>/<partition>] [dry_run=true]",
	request.Rebalance:   "[dry_run=true]",
	request.Drain:       "<broker> [fewer_racks=true] [dry_run=true]",
	request.Undrain:     "<broker> [dry_run=true]",
	request.MoveOne:     "<topic>/<partition> to=<broker>,… [dry_run=true]",
	request.Remove:      "<broker> [dry_run=true]",
	"RESTART-CHECK":     "<broker> [allow_offline=true]",
}

// parseMove accepts the arguments that moveUsage names.
func (c subcommand) parseMove() (request.Admin, *errcode.Error) {
	r := request.Move{Action: request.MoveAction(c.word), Broker: request.AnyBroker}
	usage := moveUsage[r.Action]
	named := false
	allowOffline := false
	flags := map[string]*bool{"dry_run": &r.DryRun, "fewer_racks": &r.FewerRacks, "allow_offline": &allowOffline}
	for _, arg := range c.args {
		key, value, isOption := strings.Cut(arg, "=")
		ok := false
		switch {
		case isOption && flags[key] != nil && strings.Contains(usage, key+"="):
			*flags[key] = value == "true"
			ok = value == "true" || value == "false"
		case isOption && key == "to" && r.Action == request.MoveOne:
			r.To, ok = request.ParseBrokers(value)
		case isOption || named:
		case strings.Contains(arg, "/") && strings.Contains(usage, "<topic>"):
			r.Topic, r.Partition, ok = address.CutPartition(arg)
		case strings.Contains(usage, "<broker>") && r.Action != request.MoveOne:
			ids, _ := request.ParseBrokers(arg)
			ok = len(ids) == 1
			if ok {
				r.Broker = ids[0]
			}
		}
		named = named || !isOption
		if !ok {
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%s does not take %q", c, errcode.Clip(arg)), "use "+c.String()+" "+usage)
		}
	}
	if usage[0] == '<' && !named || r.Action == request.MoveOne && r.To == nil {
		return nil, c.miscounted(usage)
	}
	if r.Action == "RESTART-CHECK" {
		return request.RestartCheck{Broker: r.Broker, AllowOffline: allowOffline}, nil
	}
	return r, nil
}
