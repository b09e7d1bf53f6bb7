package tiercatalog

import (
	"testing"
)

func TestTokenKeeperChangesTokenOncePerPeriodAtController(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		writes  int
		want    error
	}{
		"controller":          {unchanged, 2, nil},
		"other broker":        {loseControl, 0, nil},
		"lost":                {loseToken, 0, ErrLost},
		"lost without topics": {steps(loseToken, dropTopic), 0, nil},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			k := tokenKeeper{tiering: f.tiering}
			for range 3 {
				f.wantError(k.round(f.Context()), row.want)
				f.wait(f.owner.Period() / 2)
			}
			equal(f, "writes", f.store.Counts().Puts, row.writes)
		})
	}
}

func TestDescriberWritesOnlyDescriptionsOfOwnTopics(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		writer  string
	}{
		"owner":        {unchanged, "cluster"},
		"other broker": {loseControl, "us"},
		"attached":     {attach, "us"},
		"lost token":   {loseToken, "us"},
		"taken over":   {giveAway, "them"},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			d := describer{tiering: f.tiering, attachments: f.attachments}
			f.must(d.round(f.Context()))
			got, err := ReadDescription(f.Context(), f.tiering.bucket, historyID)
			f.must(err)
			equal(f, "writer", got.Cluster, row.writer)
		})
	}
}
