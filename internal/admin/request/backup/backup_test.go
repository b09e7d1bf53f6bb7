package backup

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func TestCutKeepsTheDeliveriesOfARedrivenRecordWithASpareOffset(t *testing.T) {
	spare := int64(new(group.Records).Spare(group.Copy{}))
	p := Position{Next: 2, Tried: [][5]int64{{4, 1}, {5, 1}, {spare, 3}}}
	p.Cut(5)
	if want := [][5]int64{{4, 1}, {spare, 3}}; !slices.Equal(p.Tried, want) {
		t.Errorf("the position has the deliveries %v, want %v", p.Tried, want)
	}
}
