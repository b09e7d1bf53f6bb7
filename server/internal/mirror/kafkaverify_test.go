package mirror

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func TestKafkaVerifyStopsCopyThatHasDiverged(t *testing.T) {
	type row struct {
		found                sourceLog // the copy ends at 5, and was verified in epoch 0
		epochEnd             int64
		epochCode, fetchCode int16
		differs              bool
		want                 effect
	}
	runRows(t, map[string]row{
		"same record":                {found: sourceLog{end: 5}},
		"another record":             {found: sourceLog{start: 4, end: 5}, differs: true, want: stops},
		"deleted record":             {found: sourceLog{start: 5, end: 5}, differs: true},
		"unreadable record":          {found: sourceLog{end: 5}, fetchCode: kerr.KafkaStorageError.Code, want: retries},
		"shorter log":                {found: sourceLog{end: 4}, fetchCode: kerr.OffsetOutOfRange.Code, want: stops},
		"lagging high watermark":     {found: sourceLog{end: 4}, want: retries},
		"epoch ends with the copy":   {found: sourceLog{end: 9, epoch: 1}, epochEnd: 5},
		"epoch ends earlier":         {found: sourceLog{end: 9, epoch: 1}, epochEnd: 4, want: stops},
		"epoch has lost all records": {found: sourceLog{end: 9, epoch: 1}, want: stops},
		"epoch is unknown":           {found: sourceLog{end: 9, epoch: 1}, epochEnd: -1},
		"epoch request fails":        {found: sourceLog{end: 9, epoch: 1}, epochCode: kerr.FencedLeaderEpoch.Code, want: retries},
	}, func(t *testing.T, row row) {
		k := openFakeKafka(t, bridge.Mirror{Kafka: "up:1"}, func(asked kmsg.Request, response kmsg.Response) {
			switch r := response.(type) {
			case *kmsg.FetchResponse:
				r.Topics[0].Partitions[0] = fetched{ErrorCode: row.fetchCode, RecordBatches: dataBatch(4, 5)}
			case *kmsg.OffsetForLeaderEpochResponse:
				expect(t, "requested epoch", asked.(*kmsg.OffsetForLeaderEpochRequest).Topics[0].Partitions[0].LeaderEpoch, 0)
				ends := []kmsg.OffsetForLeaderEpochResponseTopicPartition{{ErrorCode: row.epochCode, EndOffset: row.epochEnd}}
				r.Topics = []kmsg.OffsetForLeaderEpochResponseTopic{{Partitions: ends}}
			}
		})
		l, server := newCopy(row.found, 5)
		l.topic.local.State.Epochs = []int32{0}
		if !row.differs {
			server.tail.Sum = mirroring.Sum(&sampleRecord)
		}
		expectEffect(t, k.verify(t.Context(), l, server.tail), row.want)
	})
}
