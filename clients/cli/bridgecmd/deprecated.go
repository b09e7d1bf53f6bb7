package bridgecmd

import (
	"context"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/remote"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/doctor"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Finding is a problem of a bridge.
type Finding struct{ What, Fix string }

// Examine returns the number of bridges and their problems. own are the bridges of the broker to which c is connected.
// It leaves out the brokers that it cannot reach.
//
// Deprecated: run trunkline doctor --json.
func Examine(ctx context.Context, c *trunkline.Client, own []trunkline.Bridge, brokers []trunkline.ClusterBroker) (int, []Finding) {
	broker := remote.Broker{Client: c}
	count, faults, _ := doctor.ExamineBridges(ctx, broker, broker, *remote.Answer[[]answer.Bridge](own), *remote.Answer[[]answer.ClusterBroker](brokers))
	var all []Finding
	for _, f := range faults {
		all = append(all, Finding{f.What, f.Fix})
	}
	return count, all
}
