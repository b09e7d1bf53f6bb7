package broker

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCleaningJobCompactsOnlyCompleteCompactedTopics(t *testing.T) {
	for name, row := range map[string]struct {
		settings          string
		isRestoring, want bool
	}{
		"plain":          {"", false, false},
		"compacted":      {"cleanup=compact compact.lag=1h compact.tombstones=2h", false, true},
		"being restored": {"cleanup=compact", true, false},
	} {
		runRow(t, name, func(f *fixture) {
			topic := *f.create(row.settings)
			topic.Set.Restoring = row.isRestoring
			job, ok := cleaningJob(&topic, f.part(0))
			equal(f, "has a job", ok, row.want)
			if ok {
				equal(f, "lag, tombstones and window of ids", fmt.Sprint(job.Rules.Lag, job.Rules.Tombstones, job.IDWindow), "1h0m0s 2h0m0s 2m0s")
			}
		})
	}
}

func TestCleaningJobOfStreamDeletesOnlyRemovedMessages(t *testing.T) {
	withFixture(t, func(f *fixture) {
		topic, err := f.CreateTopic(f.Context(), "t", NewTopic{Set: setting.Defaults(), Stream: []byte(exactStream)})
		f.must(err)
		f.wantCode(f.produce(batchOf(0, 3)), "")
		equal(f, "has holes before the removal", topic.hasHoles(0), false)
		f.must(f.part(0).Remove(f.Context(), []record.Offset{1}))
		equal(f, "has holes", topic.hasHoles(0), true)
		job, ok := cleaningJob(topic, f.part(0))
		equal(f, "follows the removals instead of keys", ok && job.Rules.Removed != nil, true)
	})
}
