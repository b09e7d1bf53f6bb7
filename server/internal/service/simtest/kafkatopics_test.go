package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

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

func TestUnreadableTopicStopsNoOtherTopicOfAKafkaMember(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true, Alone: true})
		b := c.Brokers[0]
		c.CreateTopic("orders", "partitions=1")
		c.CreateTopic("audit", "partitions=1")
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "jobs", Retention: jetstream.InterestPolicy})
		scenario.Ask(t, b, "USER ADD root admin=true password=hush", "DATA")
		loggedIn(t, b, "root hush").Ask("USER ADD shop password=hush")
		root := loggedIn(t, b, "root hush")
		for _, rule := range []string{"describe topic:>", "consume topic:orders", "consume group:g"} {
			scenario.ExpectOK(t, root, "ACL ADD shop "+rule)
		}
		k := kafkaAt(t, c, b)
		k.LogIn("shop", "hush")
		m := &kafkaconn.Member{Group: "g", ID: "m", Topics: []string{"audit", "jobs", "orders"}}
		beat := func(partitions int) {
			t.Helper()
			for range 3 {
				m.Follow(k.Ask(m.Heartbeat()))
				m.Topics = nil // clients send only changes
				<-time.After(time.Second)
			}
			if m.Partitions() != partitions {
				t.Fatalf("the member has %v, want %d partitions", m.Owned, partitions)
			}
		}
		beat(2)
		wantKafkaAnswer(t, k, kafkaconn.Fetch("orders", 0, 0), nil)
		wantKafkaAnswer(t, k, kafkaconn.Fetch("audit", 0, 0), kerr.TopicAuthorizationFailed)
		scenario.ExpectOK(t, root, "ACL DELETE shop describe topic:>")
		beat(1)
	})
}
