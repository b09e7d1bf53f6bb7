package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestPrepareTrimWaitsUntilAcknowledgementsAreStored(t *testing.T) {
	c := stalledCoordinator(t)
	g, err := c.groups.newGroup(catalog.Group{Name: "jobs:workers", Settings: group.QueueSettings().Text()})
	if err != nil {
		t.Fatal(err)
	}
	c.groups.addLocked(g)
	at := group.Partition{Topic: "jobs"}
	if _, err := g.state.Step(time.Now(), group.Seek{Positions: []group.Position{{Partition: at}}, TopicIDs: map[string]string{"jobs": "1"}}); err != nil {
		t.Fatal(err)
	}
	p := g.sender.moveLocked(at)
	p.records.AckRange(group.Range{To: 3})
	g.sender.changedLocked(p, time.Now())

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	topic := &broker.Topic{}
	topic.Meta.Name, topic.Meta.ID = "jobs", "1"
	if c.PrepareTrim(ctx, topic, 0, 3) == nil {
		t.Error("the trim is allowed before the acknowledgements are stored")
	}
	if next, _ := g.state.Next(at); next != 3 || c.Changes() != 1 {
		t.Error("the position is not on its way to the log")
	}
}
