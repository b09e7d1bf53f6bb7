package simtest

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestEveryBrokerServesEveryPartition(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=6", "+OK orders")
		for i, b := range brokers { // at once, without a pause
			for id := range 6 {
				scenario.Ask(t, b, fmt.Sprintf("SEND orders/%d by-%d", id, i), fmt.Sprintf("+OK orders/%d@%d disk", id, i))
			}
		}
		for _, b := range brokers {
			for id := range 6 {
				if got := scenario.Read(t, b, fmt.Sprintf("orders/%d", id), 10); !slices.Equal(got, []string{"by-0", "by-1", "by-2"}) {
					t.Errorf("partition %d has %q", id, got)
				}
			}
		}
		scenario.Ask(t, brokers[1], "TOPIC ALTER orders partitions=9 accept_reorder=true", "+OK orders")
		scenario.Ask(t, brokers[2], "SEND orders/8 new", "+OK orders/8@0 disk")
		scenario.Ask(t, brokers[0], "TOPIC DELETE orders", "+OK orders")
		for _, b := range brokers {
			scenario.Ask(t, b, "GET orders", "-ERR UNKNOWN_TOPIC")
		}
		scenario.Ask(t, brokers[2], "SEND orders again", "+OK orders/0@0 disk")
		if got := scenario.Read(t, brokers[1], "orders", 10); !slices.Equal(got, []string{"again"}) {
			t.Errorf("the new topic has %q", got)
		}
	})
}

func TestSubscriptionFollowsPartitionsOfAllBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "+OK orders")
		sub := brokers[1].Line()
		if got := sub.Ask("SUB orders 1"); got != "+OK" {
			t.Fatal(got)
		}
		seen := map[string]bool{}
		for round := range 3 {
			for id := range 3 {
				scenario.Ask(t, brokers[(round+id)%3], fmt.Sprintf("SEND orders/%d r%d-p%d", id, round, id), "+OK")
			}
			for range 3 {
				head, value := sub.Read(), sub.Read()
				if !strings.HasPrefix(head, "MSG orders/") || seen[value] {
					t.Errorf("got %q %q", head, value)
				}
				seen[value] = true
			}
		}
	})
}

func TestCreateDoesNotFindATopicThatWasDeletedElsewhere(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "replicas=3")
		cut := c.Brokers[2]
		c.Cut(cut.ID, testcluster.ZooKeeper)
		scenario.Ask(t, c.Brokers[0], "TOPIC DELETE t", "+OK")
		c.Heal()
		scenario.Ask(t, cut, "TOPIC CREATE t", "+OK")
	})
}

func TestCreateFindsItsTopicDuringMetadataOutage(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "replicas=3")
		for _, b := range c.Brokers {
			c.Cut(b.ID, testcluster.ZooKeeper)
		}
		<-time.After(time.Minute)
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE t", "-ERR TOPIC_EXISTS")
		c.Heal()
	})
}

func TestSeekAfterARestartKeepsCopiedPositions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		for _, request := range []string{"TOPIC CREATE t sync=never", "SEND t a", "GROUP CREATE idle"} {
			scenario.Ask(t, b, request, "+OK")
		}
		scenario.Ask(t, b, "GROUP SEEK idle t@1", "DATA")
		b.Kill()
		b.Start()
		for _, request := range []string{"SEND t b", "SEND t c", "GROUP CREATE active"} {
			scenario.Ask(t, b, request, "+OK")
		}
		for _, request := range []string{"GROUP SEEK active t@2", "GROUP SEEK idle from=active", "GROUP INFO idle"} {
			scenario.Ask(t, b, request, "DATA")
		}
		var got struct{ Partitions []struct{ Offset int } }
		scenario.Must(t, b.Query("COMMITTED idle", &got))
		if len(got.Partitions) != 1 || got.Partitions[0].Offset != 2 {
			t.Errorf("the positions are %+v, want 2", got)
		}
	})
}

func TestSeekCopiesNoPositionWhoseLogIsOfflineSinceARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		for _, request := range []string{"TOPIC CREATE t sync=never", "SEND t a", "GROUP CREATE old", "GROUP CREATE new"} {
			scenario.Ask(t, b, request, "+OK")
		}
		scenario.Ask(t, b, "GROUP SEEK old t@1", "DATA")
		b.Stop()
		scenario.Must(t, b.Files().RemoveAll(filepath.Dir(scenario.SegmentsOf(b, "t")[0])))
		b.Start()
		scenario.Ask(t, b, "GROUP SEEK new from=old", "-ERR STORAGE_UNAVAILABLE 'the committed offset of group old cannot be checked")
	})
}

func TestSeekAfterARestartKeepsItsPositionInANewTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		for _, request := range []string{"TOPIC CREATE t", "SEND t a", "GROUP CREATE g"} {
			scenario.Ask(t, b, request, "+OK")
		}
		scenario.Ask(t, b, "GROUP SEEK g t@1", "DATA")
		b.Kill()
		b.Start()
		for _, request := range []string{"TOPIC DELETE t", "TOPIC CREATE t", "SEND t b", "SEND t c"} {
			scenario.Ask(t, b, request, "+OK")
		}
		scenario.Ask(t, b, "GROUP SEEK g t@2", "DATA")
		var got struct{ Partitions []struct{ Offset int } }
		scenario.Must(t, b.Query("COMMITTED g", &got))
		if len(got.Partitions) != 1 || got.Partitions[0].Offset != 2 {
			t.Errorf("the positions are %+v, want 2", got)
		}
	})
}
