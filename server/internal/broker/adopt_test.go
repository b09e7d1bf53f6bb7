package broker

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestPrepareAdoptionContinuesAfterStoredEpochs(t *testing.T) {
	for name, row := range map[string]struct {
		partitions int32
		state      string
		want       errcode.Code
	}{
		"any number":   {0, "adopted [0 5] true", ""},
		"same number":  {2, "adopted [0 5] true", ""},
		"other number": {1, "new [] false", errcode.BadSetting},
	} {
		runRow(t, name, func(f *fixture) {
			meta := catalog.Topic{ID: "new"}
			f.wantCode(f.prepareAdoption(f.Context(), f.source, &meta, row.partitions), row.want)
			equal(f, "id, epochs and transactions", fmt.Sprintf("%s %v %t", meta.ID, meta.Epochs, meta.Transactions), row.state)
		})
	}
}
