package simtest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestForwardedRequestsOfProducersGetTheirOwnOutcomes(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE t", "+OK")
		for i, s := range brokers { // one of them forwards
			a, b, at := int64(2*i), int64(2*i+1), 10*i
			scenario.Pipeline(t, s, fmt.Sprintf("%d %d %[1]d SEQUENCE_GAP %[3]d SEQUENCE_UNKNOWN %d %d %[2]d", at, at+2, at+4, at+6, at+8),
				scenario.NumberedRequest(a, 0), scenario.NumberedRequest(b, 0), scenario.NumberedRequest(a, 0),
				scenario.NumberedRequest(b, 2), scenario.NumberedRequest(a, 1),
				scenario.NumberedRequest(9, 1), scenario.NumberedRequest(-1, 0), scenario.NumberedRequest(b, 1), scenario.NumberedRequest(b, 0))
			scenario.Pipeline(t, brokers[1-i], strconv.Itoa(at+4), scenario.NumberedRequest(a, 1))
			chained := func(n int) string { return strings.Replace(scenario.NumberedRequest(a, n), "t/0", "t/0 chain=1", 1) }
			scenario.Pipeline(t, s, fmt.Sprint(at+4, " SEQUENCE_GAP CHAIN_BROKEN"), chained(1), chained(3), chained(2))
		}
	})
}
