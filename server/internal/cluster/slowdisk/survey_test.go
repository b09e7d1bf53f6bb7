package slowdisk

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

func TestSurveyDependsOnlyOnBrokersThatStay(t *testing.T) {
	for _, test := range []struct {
		name     string
		change   func(second, third *broker.Member)
		stopping []replica.Incarnation
		want     string
	}{
		{"no disk is slow", func(_, third *broker.Member) { third.SlowDisk = false }, nil, "<nil>"},
		{"all run", func(_, _ *broker.Member) {}, nil, "&{[3] [{1 7} {2 7}] map[1:r 2:r 3:r]}"},
		{"cut off", func(second, _ *broker.Member) { second.Down = errors.New("down") }, nil, "&{[3] [{1 7}] map[1:r 2:r 3:r]}"},
		{"without a session", func(second, _ *broker.Member) { second.Registered = false }, nil, "&{[3] [{1 7}] map[1:r 2:r 3:r]}"},
		{"draining", func(second, _ *broker.Member) { second.Draining = true }, nil, "&{[3] [{1 7}] map[1:r 2:r 3:r]}"},
		{"nearly full", func(second, _ *broker.Member) { second.Full = true }, nil, "&{[3] [{1 7}] map[1:r 2:r 3:r]}"},
		{"about to stop", func(_, _ *broker.Member) {}, []replica.Incarnation{{Broker: 2, Number: 7}}, "&{[3] [{1 7}] map[1:r 2:r 3:r]}"},
		{"restarted", func(_, _ *broker.Member) {}, []replica.Incarnation{{Broker: 2, Number: 6}}, "&{[3] [{1 7} {2 7}] map[1:r 2:r 3:r]}"},
	} {
		var all []broker.Member
		for id := int32(1); id <= 3; id++ {
			all = append(all, broker.Member{LiveBroker: catalog.LiveBroker{ID: id, Incarnation: 7, SlowDisk: id == 3}, Registered: true, Rack: "r"})
		}
		test.change(&all[1], &all[2])
		if got := fmt.Sprint(surveyOf(all, test.stopping)); got != test.want {
			t.Errorf("%s: %s", test.name, got)
		}
	}
}
