package fetch

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func TestFollowerChoiceReturnsToTheLeaderForAPause(t *testing.T) {
	var leader link.Broker
	a, b := link.Broker{ID: 1, Address: "a:1"}, link.Broker{ID: 2, Address: "b:1"}
	type report []link.Broker
	const step = followerPause / 2
	for _, tt := range []struct {
		name      string
		partition partition.ID
		reports   []report // one for each step
		want      link.Broker
	}{
		{"no follower", 0, []report{nil}, leader},
		{"even partition", 2, []report{{a, b}}, a},
		{"odd partition", 3, []report{{a, b}}, b},
		{"a follower appears", 0, []report{nil, {a}}, a},
		{"a second follower appears", 1, []report{{a}, {a, b}}, a},
		{"the follower leaves", 0, []report{{a}, nil}, leader},
		{"an outdated report follows", 0, []report{{a}, nil, {a}}, leader},
		{"the follower returns after the pause", 0, []report{{a}, nil, nil, {a}}, a},
		{"another follower takes over after the pause", 0, []report{{a}, {b}, {b}, {b}}, b},
		{"the follower has another address", 0, []report{{a}, {{ID: 1, Address: "c:1"}}}, leader},
	} {
		var c followerChoice
		now := time.Unix(0, 0)
		for _, followers := range tt.reports {
			c.update(followers, tt.partition, now)
			now = now.Add(step)
		}
		if c.broker != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, c.broker, tt.want)
		}
	}
}
