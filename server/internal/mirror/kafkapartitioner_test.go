package mirror

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestKafkaConfigureChoosesPartitionerThatExplainsTheKeys(t *testing.T) {
	type row struct {
		placedBy       []string
		reported, want string
		isOdd          bool
	}
	mirrortest.RunRows(t, map[string]row{
		"no keys":                {want: partition.KindMurmur2},
		"Java":                   {placedBy: []string{partition.KindMurmur2}, want: partition.KindMurmur2},
		"librdkafka":             {placedBy: []string{partition.KindCRC32}, want: partition.KindCRC32},
		"both":                   {placedBy: partitioners[:], isOdd: true},
		"reported by the source": {reported: "jump", want: "jump"},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(SourceLog{}, 0)
		for _, kind := range row.placedBy {
			plan, _ := partition.NewEvaluator(partition.Plan{Kind: kind, Partitions: 100})
			l.keys.add(dataBatch(0, 1), plan.ForKey(sampleRecord.Key), 100)
		}
		var change mirroring.Topic
		found := kafkaTopic{partitioner: row.reported}
		expectEffect(t, found.Configure(t.Context(), l.Topic, &change), proceeds)
		mirrortest.Expect(t, "partitioner", change.State.Partitioner, row.want)
		mirrortest.Expect(t, "odd keys", change.State.OddKeys, row.isOdd)
	})
}
