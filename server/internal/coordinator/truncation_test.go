package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

func TestFollowTruncationsMovesRunningMemberBackOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		m := f.join()
		f.commit(m, 4)
		f.apply(electUncleanly(2))
		for range 2 {
			f.expect("done", f.group().followTruncations(), true)
			f.settle()
			f.expect("assigned", m.starts, offsets{0, 2})
			f.expect("commit", f.commit(m, 3), "")
		}
		f.expect("stored epoch", f.stored().Epochs[entry.LogID{TopicID: "1"}], 1)
	})
}
