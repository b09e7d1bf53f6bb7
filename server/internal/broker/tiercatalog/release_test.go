package tiercatalog

import (
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestReleaseAttachesTopicOnlyAfterAllLeadersConfirm(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		state   string
		want    error
	}{
		"owner":         {unchanged, "attached", nil},
		"repetition":    {steps(attach, markReleased), "attached", nil},
		"only attached": {attach, "attached", errUnsupported},
		"not tiered":    {func(f *fixture) { f.meta.Tier = catalog.Tier{} }, "", errBadSetting},
		"mirrored":      {func(f *fixture) { f.set.Mirror = "m" }, "owned", errcode.Of(errcode.TopicMirrored)},
		"taken over":    {giveAway, "owned", manifest.ErrForeign},
		"lost token":    {loseToken, "owned", ErrLost},
		"full bucket":   {fillStore, "owned", objects.ErrFull},
		"growing":       {func(f *fixture) { f.meta.Grow = &partition.Plan{} }, "owned, closed", ErrOvertaken},
		"upload fails":  {failSync, "owned, closed", errUnavailable},
		"other records": {diverge, "owned, closed", errUnavailable},
		"no leader":     {loseLeader, "owned, closed", errUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			before := f.Current()
			_, err := f.attachments.Release(f.Context(), before)
			f.wantError(err, row.want)
			equal(f, "state", f.state(), row.state)
			if err == nil && !before.IsAttached() {
				equal(f, "released partitions", f.releases.Load(), 2)
			}
		})
	}
}
