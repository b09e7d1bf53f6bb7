package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestAdvanceEpochChangesOnePartitionOfSameTopic(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		id      int
		epochs  string
		want    error
	}{
		"last partition":    {unchanged, 1, "[0 1]", nil},
		"missing partition": {unchanged, 2, "[0 0]", catalog.ErrUnknown},
		"replaced topic":    {replaceElsewhere, 1, "[0 0]", catalog.ErrUnknown},
	} {
		runRow(t, name, func(f *fixture) {
			part := f.create("").name(row.id)
			row.prepare(f)
			_, err := f.metadata.advanceEpoch(f.Context(), part)
			f.wantError(err, row.want)
			equal(f, "epochs", f.stored().Epochs, row.epochs)
		})
	}
}
