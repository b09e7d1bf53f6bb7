package broker

import (
	"fmt"
	"testing"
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
