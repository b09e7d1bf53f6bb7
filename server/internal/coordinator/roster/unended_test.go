package roster

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

func TestMergeOutcomesForgetsOnlyWhatNoCoordinatorHas(t *testing.T) {
	for name, row := range map[string]struct {
		replies [][]txn.Outcome
		want    []txn.Outcome
	}{
		"first has it":     {[][]txn.Outcome{{txn.Committed}, {txn.Forgotten}}, []txn.Outcome{txn.Committed}},
		"second has it":    {[][]txn.Outcome{{txn.Forgotten}, {txn.Undecided}}, []txn.Outcome{txn.Undecided}},
		"none has it":      {[][]txn.Outcome{{txn.Forgotten}, {txn.Forgotten}}, []txn.Outcome{txn.Forgotten}},
		"incomplete reply": {[][]txn.Outcome{{txn.Forgotten}, {}}, nil},
	} {
		if got, err := mergeOutcomes(row.replies, 1); !slices.Equal(got, row.want) || (err != nil) != (row.want == nil) {
			t.Errorf("%s: got %v and %v, want %v", name, got, err, row.want)
		}
	}
}
