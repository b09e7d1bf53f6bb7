package request

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// MoveAction is the second word of a request about moves.
type MoveAction string

// The actions.
const (
	ListMoves   MoveAction = "MOVES"
	CancelMoves MoveAction = "CANCEL"
	Rebalance   MoveAction = "REBALANCE"
	Drain       MoveAction = "DRAIN"
	Undrain     MoveAction = "UNDRAIN"
	MoveOne     MoveAction = "MOVE"
	Remove      MoveAction = "REMOVE"
)

// AnyBroker is the Broker of a request that names none.
const AnyBroker int32 = -1

// Move shows or changes the moves of replicas: those of one broker, of one partition, or all.
type Move struct {
	Action     MoveAction
	Broker     int32
	Topic      string // empty: the request names no partition
	Partition  partition.ID
	To         []int32
	DryRun     bool
	FewerRacks bool // a drain may put the copies of a partition into fewer racks
}

// RestartCheck asks whether a broker may stop now.
type RestartCheck struct {
	Broker       int32
	AllowOffline bool // partitions that never have a copy to spare do not count
}

// moveUsage has the arguments of each request.
var moveUsage = map[MoveAction]string{
	ListMoves:       "[<broker>|<topic>/<partition>]",
	CancelMoves:     "[<broker>|<topic>/<partition>] [dry_run=true]",
	Rebalance:       "[dry_run=true]",
	Drain:           "<broker> [fewer_racks=true] [dry_run=true]",
	Undrain:         "<broker> [dry_run=true]",
	MoveOne:         "<topic>/<partition> to=<broker>,… [dry_run=true]",
	Remove:          "<broker> [dry_run=true]",
	"RESTART-CHECK": "<broker> [allow_offline=true]",
}

// parseMove accepts the arguments that moveUsage names.
func (c subcommand) parseMove() (any, *errcode.Error) {
	r := Move{Action: MoveAction(c.word), Broker: AnyBroker}
	usage, named, allowOffline := moveUsage[r.Action], false, false
	flags := map[string]*bool{"dry_run": &r.DryRun, "fewer_racks": &r.FewerRacks, "allow_offline": &allowOffline}
	for _, arg := range c.args {
		key, value, isOption := strings.Cut(arg, "=")
		ok := false
		switch {
		case isOption && flags[key] != nil && strings.Contains(usage, key+"="):
			*flags[key], ok = value == "true", value == "true" || value == "false"
		case isOption && key == "to" && r.Action == MoveOne:
			r.To, ok = ParseBrokers(value)
		case isOption || named:
		case strings.Contains(arg, "/") && strings.Contains(usage, "<topic>"):
			r.Topic, r.Partition, ok = address.CutPartition(arg)
		case strings.Contains(usage, "<broker>") && r.Action != MoveOne:
			ids, _ := ParseBrokers(arg)
			if ok = len(ids) == 1; ok {
				r.Broker = ids[0]
			}
		}
		if named = named || !isOption; !ok {
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%s does not take %q", c, Clip(arg)), "use "+c.String()+" "+usage)
		}
	}
	if usage[0] == '<' && !named || r.Action == MoveOne && r.To == nil {
		return nil, c.miscounted(usage)
	}
	if r.Action == "RESTART-CHECK" {
		return RestartCheck{r.Broker, allowOffline}, nil
	}
	return r, nil
}

// ParseBrokers parses different ids of brokers, separated by commas.
func ParseBrokers(text string) (ids []int32, ok bool) {
	for word := range strings.SplitSeq(text, ",") {
		id, err := strconv.ParseUint(word, 10, 31)
		if err != nil || slices.Contains(ids, int32(id)) {
			return nil, false
		}
		ids = append(ids, int32(id))
	}
	return ids, true
}
