package simtest

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestJetStreamAnswersAtABrokerThatHasJustStarted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "GROUP CREATE JOBS:any ack=none", "+OK")
		at := brokers[*scenario.GroupAt(t, brokers[0], "JOBS:any").Broker%len(brokers)] // the one after the coordinator
		at.Kill()
		at.Start()
		_, err := scenario.DialNATS(t, at).Request("$JS.API.CONSUMER.NAMES.JOBS", nil, harness.Patience)
		scenario.Must(t, err)
	})
}
