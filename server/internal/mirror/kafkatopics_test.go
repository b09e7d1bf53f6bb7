package mirror

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestKafkaDescribeReturnsExtentsOfSelectedTopics(t *testing.T) {
	type row struct {
		start, end               int64
		leader                   int32
		offsetsCode, configsCode int16
		ends                     offsets
	}
	denied := kerr.TopicAuthorizationFailed.Code
	mirrortest.RunRows(t, map[string]row{
		"records":              {start: 2, end: 5, ends: offsets{5}},
		"empty log":            {start: 5, end: 5, ends: offsets{5}},
		"end before the start": {start: 5, end: 4},
		"no leader":            {leader: -1},
		"offsets are denied":   {offsetsCode: denied},
		"settings are denied":  {configsCode: denied, ends: offsets{0}},
	}, func(t *testing.T, row row) {
		k := openFakeKafka(t, bridge.Mirror{Kafka: "up:1", Topics: bridge.Patterns{"t", "internal"}}, func(asked kmsg.Request, response kmsg.Response) {
			switch r := response.(type) {
			case *kmsg.MetadataResponse:
				r.ClusterID = new("c")
				r.Topics = []kmsg.MetadataResponseTopic{
					{Topic: new("t"), TopicID: [16]byte{1}, Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: row.leader, LeaderEpoch: 7}}},
					{Topic: new("internal"), IsInternal: true}, {Topic: new("other")},
				}
			case *kmsg.ListOffsetsResponse:
				p := kmsg.ListOffsetsResponseTopicPartition{ErrorCode: row.offsetsCode, Offset: row.end}
				if asked.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp == -2 {
					p.Offset = row.start
				}
				r.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}}}
			case *kmsg.DescribeConfigsResponse:
				r.Resources = []kmsg.DescribeConfigsResponseResource{{ResourceName: "t", ErrorCode: row.configsCode}}
			}
		})
		topics, err := k.Describe(t.Context())
		if err != nil || len(topics) != 1 {
			t.Fatalf("got %v and %v, want only topic t", topics, err)
		}
		found := topics["t"]
		mirrortest.Expect(t, "id", found.ID, "c/01"+strings.Repeat("00", 15))
		mirrortest.Expect(t, "ends", found.ends(), row.ends)
		mirrortest.Expect(t, "start", found.Logs[0].Start, row.start)
		mirrortest.Expect(t, "has the leader's epoch", found.Logs[0].Epoch == 7, row.leader == 0)
		mirrortest.Expect(t, "has failed", found.Err != nil, row.configsCode != 0)
	})
}

func TestKafkaCountsLossesExceptInRepartitionTopics(t *testing.T) {
	type row struct {
		name string
		set  setting.Topic
		want bool
	}
	mirrortest.RunRows(t, map[string]row{
		"repartition topic": {"a-repartition", setting.Topic{RetentionBytes: -1}, false},
		"another name":      {"a", setting.Topic{RetentionBytes: -1}, true},
		"time limit":        {"a-repartition", setting.Topic{RetentionBytes: -1, RetentionTime: time.Hour}, true},
		"size limit":        {"a-repartition", setting.Topic{}, true},
	}, func(t *testing.T, row row) {
		found := kafkaTopic{SourceTopic: SourceTopic{Settings: row.set}}
		mirrortest.Expect(t, "counts losses", found.CountsLosses(&Topic{Local: mirroring.Copy{Name: row.name}}), row.want)
	})
}
