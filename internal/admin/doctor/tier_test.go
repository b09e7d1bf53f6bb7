package doctor

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestTierSizesAreMarkedWhenIncomplete(t *testing.T) {
	const incomplete = "1.0 KiB local, at least 2.0 KiB in object storage, no backlog; " +
		"some partitions wait for a leader or for the first response from object storage"
	for _, row := range []struct {
		name   string
		second *answer.Tier
		want   string
	}{
		{"all known", &answer.Tier{}, "1.0 KiB local, 2.0 KiB in object storage, no backlog"},
		{"no leader", nil, incomplete},
		{"no manifest", &answer.Tier{UploadedEnd: -1}, incomplete},
	} {
		topic := answer.Topic{Settings: map[string]any{"tier": "on"}, Partitions: make([]answer.Partition, 2)}
		topic.Partitions[0].Tier = &answer.Tier{LocalBytes: 1024, RemoteBytes: 2048}
		topic.Partitions[1].Tier = row.second
		var sum TierSum
		sum.Add(&topic)
		var report Report
		report.tiers(sum)
		if len(report.findings) != 1 || report.findings[0].What != row.want {
			t.Errorf("%s: %+v", row.name, report.findings)
		}
	}
}
