package kafkaclients

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMirrorCopiesShareGroupsAndNamesRedeliveries(t *testing.T) {
	source := startSource(t, "share.coordinator.state.topic.num.partitions=1",
		"group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500")
	source.create("jobs", 1)
	source.produce("jobs", 0, "a", "b", "c", "d", "e", "f")
	groups := []string{"workers", "jobs:workers"}
	for _, group := range groups {
		source.configureGroup(group, "share.auto.offset.reset", "earliest")
		source.acceptShared(group, "jobs", 6, 0, 3, 4)
		source.awaitStartOffset(group, 1, 3)
	}

	config := mirrorFile(t, fmt.Sprintf("kafka: %q", source.Address))
	s := harness.Start(t, "--kafka", harness.FreeAddress(t), "-c", config)
	target := newSide(t, s.Kafka)
	console := harness.NewConsole(t, s.Client)
	expectOutput := func(command, want string) {
		t.Helper()
		if out, code := console.Run(t, command); !harness.Matches(want, out) || code != "0" {
			t.Errorf("%s: exit code %s\n%swant %s", command, code, out, want)
		}
	}
	expectOutput("trunkline-server mirror check -c "+config, "…group jobs:workers: …up to 2 finished records again…group workers: …delivery counts…")
	expectOutput("trunkline-server mirror check --json -c "+config, `…"name":"workers","topic":"jobs","lag":5,"share":true,"redelivered":2…`)

	for _, group := range groups {
		target.awaitStartOffset(group, 1, 5)
		source.configureGroup(group, "share.record.lock.duration.ms", "47000")
		source.acceptShared(group, "jobs", 3, 1)
		source.awaitStartOffset(group, 2, 2)
		target.awaitStartOffset(group, 2, 4)
	}
	awaitCopy(t, testcluster.BrokerOf(t, s), "jobs", func(c answer.MirrorTopic) bool { return c.State == answer.MirrorSynced && len(c.Warnings) == 0 })
	expectOutput("trunkline mirror promote old", "…share group workers …up to 2 finished records again…")
	for _, group := range groups {
		scenario.AwaitAnswer(t, testcluster.BrokerOf(t, s), "GROUP INFO "+group, `"ack_wait":"47s"`)
		if got := target.acceptShared(group, "jobs", 4, 2, 3, 4, 5); got != "2#1 3#1 4#1 5#1" {
			t.Errorf("group %s gets %s after the promotion", group, got)
		}
		target.awaitStartOffset(group, 6, 0)
	}
}

func (s *side) configureGroup(group, name, value string) {
	r := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}}}
	send(s, r, func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
}

// acceptShared acquires a number of records, accepts some offsets and releases the others. It returns the records as
// OFFSET#DELIVERIES.
func (s *side) acceptShared(group, topic string, count int, accepted ...int64) string {
	client := s.with(kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100*time.Millisecond)).client
	defer client.Close()
	fetches := client.PollFetches(patient(s.t))
	scenario.Must(s.t, fetches.Err())
	if fetches.NumRecords() != count {
		s.t.Fatalf("group %s has acquired %d records, want %d", group, fetches.NumRecords(), count)
	}
	var words []string
	for _, r := range fetches.Records() {
		words = append(words, fmt.Sprintf("%d#%d", r.Offset, r.DeliveryCount()))
		if slices.Contains(accepted, r.Offset) {
			r.Ack(kgo.AckAccept)
		} else {
			r.Ack(kgo.AckRenew) // Close releases it, whereas an earlier release would let the next fetch acquire it again
		}
	}
	scenario.Must(s.t, client.FlushAcks(patient(s.t)))
	return strings.Join(words, " ")
}

// awaitStartOffset waits for the only start offset of a share group, and its lag.
func (s *side) awaitStartOffset(group string, offset, lag int64) {
	s.t.Helper()
	testcluster.Await(s.t, fmt.Sprintf("share group %s is at offset %d with the lag %d", group, offset, lag), func() error {
		r := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
		topics := send(s, r, func(r *kmsg.DescribeShareGroupOffsetsResponse) int16 { return r.Groups[0].ErrorCode }).Groups[0].Topics
		if len(topics) == 0 || topics[0].Partitions[0].StartOffset != offset || topics[0].Partitions[0].Lag != lag {
			return fmt.Errorf("it has %+v", topics)
		}
		return nil
	})
}
