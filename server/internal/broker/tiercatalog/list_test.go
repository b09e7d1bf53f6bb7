package tiercatalog

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestListShowsWhetherClusterCanWriteTopic(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		want    any
	}{
		"owned":             {unchanged, answer.TierOwned},
		"attached":          {attach, answer.TierAttached},
		"not served":        {dropTopic, answer.TierDetached},
		"taken over":        {giveAway, answer.TierFrozen},
		"partly taken over": {giveAwaySecond, answer.TierFrozen},
		"lost token":        {loseToken, answer.TierFrozen},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			got, err := f.tiering.List(f.Context())
			f.must(err)
			equal(f, "state", got.Topics[0].State, row.want)
		})
	}
}
