package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestIsSoleNeedsOnlyReplicaAtThisBroker(t *testing.T) {
	for name, row := range map[string]struct {
		assignment catalog.Assignment
		want       bool
	}{
		"here":                   {catalog.Alone(1, 0, 1), true},
		"elsewhere":              {catalog.Alone(2, 0, 1), false},
		"leader of two replicas": {catalog.Assignment{Leader: 1, Replicas: []int32{1, 2}}, false},
	} {
		peers := &Peers{cluster: &others{}}
		equal(t, name, peers.isSole(&catalog.Topic{Parts: []catalog.Assignment{row.assignment}}, 0), row.want)
	}
}

func TestSurveyNamesBrokersWithoutAnswer(t *testing.T) {
	for name, row := range map[string]struct {
		down, askErr error
		unanswered   string
	}{
		"answer":  {nil, nil, "[]"},
		"failure": {nil, io.EOF, "[2]"},
		"down":    {io.EOF, nil, "[2]"},
	} {
		members := []Member{runningMember(1), runningMember(2)}
		members[1].Down = row.down
		peers := &Peers{cluster: &fakeCluster{state: ClusterState{Members: members, Controller: 2}, askErr: row.askErr}}
		_, unanswered := Survey(t.Context(), peers, callReserved, topicArgs{})
		equal(t, name, unanswered, row.unanswered)
		equal(t, name+": reaches broker 2", peers.Reaches(2), row.down == nil)
		equal(t, name+": reaches all", peers.ReachesAll(), row.down == nil)
		equal(t, name+": is the controller", peers.isController(), false)
	}
}
