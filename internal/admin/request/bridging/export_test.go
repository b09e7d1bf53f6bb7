package bridging

import (
	"reflect"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestForCopyKeepsTheFirstTopicIDAndGivesEachIDADigest(t *testing.T) {
	ends := []record.Offset{5}
	want := &Export{Ends: ends, Digests: new(Digests), Origin: "a"}
	upgraded := &Export{Ends: ends, EarlierEnd: 3, Digests: &Digests{Ends: ends, Milli: 7}}
	for name, got := range map[string]*Export{"a copy": upgraded.ForCopy("a"), "a copy of a copy": want.ForCopy("b")} {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}
