package mirror

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestKafkaVerifyStopsCopyThatHasDiverged(t *testing.T) {
	type row struct {
		found                SourceLog // the copy ends at 5, and was verified in epoch 0
		epochEnd             int64
		epochCode, fetchCode int16
		differs              bool
		want                 effect
	}
	mirrortest.RunRows(t, map[string]row{
		"same record":                {found: SourceLog{End: 5}},
		"another record":             {found: SourceLog{Start: 4, End: 5}, differs: true, want: stops},
		"deleted record":             {found: SourceLog{Start: 5, End: 5}, differs: true},
		"unreadable record":          {found: SourceLog{End: 5}, fetchCode: kerr.KafkaStorageError.Code, want: retries},
		"shorter log":                {found: SourceLog{End: 4}, fetchCode: kerr.OffsetOutOfRange.Code, want: stops},
		"lagging high watermark":     {found: SourceLog{End: 4}, want: retries},
		"epoch ends with the copy":   {found: SourceLog{End: 9, Epoch: 1}, epochEnd: 5},
		"epoch ends earlier":         {found: SourceLog{End: 9, Epoch: 1}, epochEnd: 4, want: stops},
		"epoch has lost all records": {found: SourceLog{End: 9, Epoch: 1}, want: stops},
		"epoch is unknown":           {found: SourceLog{End: 9, Epoch: 1}, epochEnd: -1},
		"epoch request fails":        {found: SourceLog{End: 9, Epoch: 1}, epochCode: kerr.FencedLeaderEpoch.Code, want: retries},
	}, func(t *testing.T, row row) {
		k := openFakeKafka(t, bridge.Mirror{Kafka: "up:1"}, func(asked kmsg.Request, response kmsg.Response) {
			switch r := response.(type) {
			case *kmsg.FetchResponse:
				r.Topics[0].Partitions[0] = fetched{ErrorCode: row.fetchCode, RecordBatches: dataBatch(4, 5)}
			case *kmsg.OffsetForLeaderEpochResponse:
				mirrortest.Expect(t, "requested epoch", asked.(*kmsg.OffsetForLeaderEpochRequest).Topics[0].Partitions[0].LeaderEpoch, 0)
				ends := []kmsg.OffsetForLeaderEpochResponseTopicPartition{{ErrorCode: row.epochCode, EndOffset: row.epochEnd}}
				r.Topics = []kmsg.OffsetForLeaderEpochResponseTopic{{Partitions: ends}}
			}
		})
		l, server := newCopy(row.found, 5)
		l.Topic.Local.State.Epochs = []int32{0}
		if !row.differs {
			server.Tail.Sum = mirroring.Sum(&sampleRecord)
		}
		expectEffect(t, k.Verify(t.Context(), l, server.Tail), row.want)
	})
}
