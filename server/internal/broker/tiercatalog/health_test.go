package tiercatalog

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestTierCasesNameOneCause(t *testing.T) {
	for name, c := range map[string]struct {
		status tier.Status
		want   string
	}{
		"at the limits":    {tier.Status{BacklogAge: backlogAgeMax, Objects: objectsAdvised}, ""},
		"old backlog":      {tier.Status{BacklogAge: time.Hour}, problemTierBacklog},
		"failed step":      {tier.Status{Problem: errors.New("x")}, problemTierBacklog},
		"conflict":         {tier.Status{Conflict: manifest.ErrForeign, BacklogAge: time.Hour}, problemTierConflict},
		"deleted history":  {tier.Status{Problem: manifest.ErrDeleted}, problemTierConflict},
		"lost owner":       {tier.Status{Problem: ErrLost, BacklogAge: time.Hour}, problemTierOwner},
		"missing manifest": {tier.Status{Problem: objects.ErrMissing}, problemTierDamage},
		"damaged object":   {tier.Status{Damage: manifest.ErrDamaged}, problemTierDamage},
		"many objects":     {tier.Status{Objects: objectsAdvised + 1}, problemTierObjects},
	} {
		for _, bucketFails := range []bool{false, true} {
			if bucketFails && c.want == problemTierBacklog {
				c.want = ""
			}
			cases := tierCases{}
			cases.addPartition("t", 0, c.status, bucketFails)
			if got := strings.Join(slices.Sorted(maps.Keys(cases)), " "); got != c.want {
				t.Errorf("%s, failing bucket %v: got %v, want %q", name, bucketFails, cases, c.want)
			}
		}
	}
}

func TestExamineReportsTopicsThatNeedOperator(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		want    string
	}{
		"healthy":                   {unchanged, "[]"},
		"closed":                    {closeTopic, "[tier_release]"},
		"closed, at another broker": {steps(closeTopic, loseControl), "[]"},
		"paused retention":          {func(f *fixture) { f.meta.RetentionPaused = true }, "[unconfirmed_settings]"},
		"former owner":              {func(f *fixture) { f.meta.Tier.Owner = "former" }, "[tier_owner]"},
		"no tier.url":               {func(f *fixture) { f.tiering.opt.Store = nil }, "[tier_unconfigured]"},
		"full bucket":               {func(f *fixture) { fillStore(f); _ = f.tiering.probe(f.Context()) }, "[tier_bucket]"},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			var kinds []string
			f.tiering.Examine("", func(kind string, _ bool, cases []string, _ string) {
				if len(cases) > 0 {
					kinds = append(kinds, kind)
				}
			})
			equal(f, "problems", kinds, row.want)
		})
	}
}
