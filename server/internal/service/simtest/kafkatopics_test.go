package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func numberedTopics(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("t", i))
	}
	return names
}

func TestAutomaticCreationWaitsForARequestThatHasBegun(t *testing.T) {
	for _, o := range []testcluster.Options{{Kafka: true, Alone: true}, {Kafka: true}} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, o)
			names := numberedTopics(132) // more than begin at once
			admin := kafkaAt(t, c, c.Brokers[0])
			thaw := c.Brokers[0].FreezeDisk()
			admin.Send(kafkaconn.CreateTopics(names, 1, "cleanup.policy=compact"))
			<-time.After(100 * time.Millisecond)
			for i, b := range c.Brokers {
				kafkaAt(t, c, b).Send(kafkaconn.Metadata(names[len(names)-1-i], true))
			}
			<-time.After(100 * time.Millisecond)
			thaw()
			res, err := admin.Receive()
			scenario.Must(t, err)
			for i, one := range res.(*kmsg.CreateTopicsResponse).Topics {
				if one.Topic != names[i] || one.ErrorCode != 0 {
					t.Errorf("answer %d is %v for %s", i, kerr.ErrorForCode(one.ErrorCode), one.Topic)
				}
			}
		})
	}
}

func TestTopicsOfOneRequestAreSpreadAndDeleted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		names := numberedTopics(30)
		admin := kafkaAt(t, c, c.Brokers[0])
		wantKafkaAnswer(t, admin, kafkaconn.CreateTopics(names, 1), nil)
		led := make(map[int32]int)
		for _, one := range kafkaAt(t, c, c.Brokers[1]).Ask(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics {
			led[one.Partitions[0].Leader]++
		}
		if min(led[1], led[2], led[3]) < 7 {
			t.Errorf("the brokers lead %v", led)
		}
		wantKafkaAnswer(t, admin, kafkaconn.DeleteTopics(names...), nil)
		for _, name := range names {
			scenario.AwaitHolders(t, c.Brokers, name)
		}
		wantKafkaAnswer(t, admin, kafkaconn.CreateTopics([]string{"a.b", "a_b"}, 1), kerr.InvalidTopicException)
		wantKafkaAnswer(t, admin, kafkaconn.CreateTopics([]string{"t0", "t0"}, 1), kerr.InvalidRequest)
		scenario.Ask(t, c.Brokers[1], "SEND t0 x", "+OK") // the refusal has ended the reservation
	})
}
