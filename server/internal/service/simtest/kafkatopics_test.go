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
			for _, b := range c.Brokers {
				if left := scenario.SegmentsOf(b, name); len(left) > 0 {
					t.Errorf("%v remain", left)
				}
			}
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
			wantAnswer(t, root, "ACL ADD shop "+rule, "+OK")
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
		wantKafkaAnswer(t, k, kafkaconn.FetchByID(m.Owned[0].TopicID, 0, 0), kerr.TopicAuthorizationFailed)
		wantAnswer(t, root, "ACL DELETE shop describe topic:>", "+OK")
		beat(1)
	})
}

func TestFetchByIDRefusesARecreatedTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true, Alone: true})
		k := kafkaAt(t, c, c.Brokers[0])
		create := func() [16]byte {
			id := k.Ask(kafkaconn.CreateTopic("t", 1, 1)).(*kmsg.CreateTopicsResponse).Topics[0].TopicID
			wantKafkaAnswer(t, k, kafkaconn.Produce("t", 0, kafkaconn.Batch("x")), nil)
			return id
		}
		old := create()
		wantKafkaAnswer(t, k, kafkaconn.FetchByID(old, 0, 0), nil)
		wantKafkaAnswer(t, k, kafkaconn.FetchByID(old, 1, 0), kerr.UnknownTopicOrPartition)
		wantKafkaAnswer(t, k, kafkaconn.DeleteTopics("t"), nil)
		r := kafkaconn.FetchByID(create(), 0, 0)
		wantKafkaAnswer(t, k, kafkaconn.Fetch("t", 0, 0), nil)
		r.Topics = append(r.Topics, kafkaconn.FetchByID(old, 0, 0).Topics[0], kafkaconn.FetchByID([16]byte{}, 0, 0).Topics[0])
		got := k.Ask(r).(*kmsg.FetchResponse).Topics
		for i, want := range []*kerr.Error{nil, kerr.UnknownTopicID, kerr.UnknownTopicID} {
			p := got[i].Partitions[0]
			hasRecords := len(p.RecordBatches) > 0
			if got[i].TopicID != r.Topics[i].TopicID || kerr.TypedErrorForCode(p.ErrorCode) != want || hasRecords != (want == nil) {
				t.Errorf("topic %d has the answer %+v", i, got[i])
			}
		}
	})
}
