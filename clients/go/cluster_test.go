package trunkline

import (
	"reflect"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// The command trunkline doctor sees only what passes through these types.
func TestClusterHasAllFieldsOfTheAnswer(t *testing.T) {
	for theirs, ours := range map[reflect.Type]reflect.Type{
		reflect.TypeFor[answer.Cluster]():       reflect.TypeFor[Cluster](),
		reflect.TypeFor[answer.ClusterBroker](): reflect.TypeFor[ClusterBroker](),
	} {
		for want := range theirs.Fields() {
			if got, _ := ours.FieldByName(want.Name); got.Tag != want.Tag && want.Tag != `json:"-"` {
				t.Errorf("%s lacks %s with the tag %s", ours, want.Name, want.Tag)
			}
		}
	}
}
