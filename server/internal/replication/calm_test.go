package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestHandoverWaitsForAPauseOfChangesButNotForever(t *testing.T) {
	const every = calmTime * 3 / 4
	for changes, want := range map[int]time.Duration{0: 0, 3: 2*every + calmTime, 100: calmWaitMax} {
		synctest.Test(t, func(t *testing.T) {
			s, begin := newAssignments(nil, func(catalog.PartID) {}, nil), time.Now()
			for i := range changes {
				timer := time.AfterFunc(time.Duration(i)*every, func() { s.note(catalog.PartID{}, catalog.Assignment{Revision: metadata.Revision(i + 1)}) })
				defer timer.Stop()
			}
			synctest.Wait()
			if !s.awaitCalm(t.Context(), 0) || time.Since(begin) != want {
				t.Errorf("with %d changes it waited %v, want %v", changes, time.Since(begin), want)
			}
		})
	}
}
