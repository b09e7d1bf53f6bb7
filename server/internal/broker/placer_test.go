package broker

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

func TestPlacerAssignsNewPartitions(t *testing.T) {
	const active, away, leaving = placement.Active, placement.Away, placement.Leaving
	for name, c := range map[string]struct {
		states   []placement.State
		replicas int
		leader   int32
		earlier  int32 // has the first partition from an earlier attempt
		want     string
	}{
		"spread":                     {[]placement.State{active, active, active}, 2, catalog.NoBroker, 0, "[1 2] [1 2]; [2 3] [2 3]; "},
		"a broker is down":           {[]placement.State{away, active, active}, 3, catalog.NoBroker, 0, "[2 3 1] [2 3]; [3 2 1] [3 2]; "},
		"a broker is drained":        {[]placement.State{leaving, active, active}, 1, 1, 1, "[2] [2]; [3] [3]; "},
		"given leader":               {[]placement.State{active, active, active}, 2, 3, 0, "[3 1] [3 1]; [3 2] [3 2]; "},
		"given leader, another down": {[]placement.State{active, away, active}, 3, 3, 0, "[3 1 2] [3 1]; [3 1 2] [3 1]; "},
		"earlier attempt":            {[]placement.State{active, active}, 1, catalog.NoBroker, 2, "[2] [2]; [1] [1]; "},
	} {
		p := placer{replicas: c.replicas, leader: c.leader, running: map[int32]int64{}}
		for i, s := range c.states {
			id := int32(i + 1)
			if p.brokers = append(p.brokers, placement.Broker{ID: id, State: s}); s != away {
				p.running[id] = 1
			}
			if s == active {
				p.active = append(p.active, id)
			}
		}
		parts := make([]catalog.Assignment, 2)
		if c.earlier > 0 {
			parts[0] = catalog.Alone(c.earlier, 0, 1)
		}
		p.place("t", parts)
		got := ""
		for _, a := range parts {
			got += fmt.Sprintf("%v %v; ", a.Replicas, a.InSyncBrokers())
		}
		if got != c.want {
			t.Errorf("%s: replicas and ISR are %q, want %q", name, got, c.want)
		}
	}
}
