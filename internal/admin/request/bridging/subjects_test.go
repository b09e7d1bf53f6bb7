package bridging

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestSubjectsAddRemoveAndTranslatePatterns(t *testing.T) {
	start := Subjects{"anna": {"pay.>"}, Former: {"a", "pay.>"}}
	for name, row := range map[string]struct{ got, want Subjects }{
		"new":        {Subjects(nil).With("anna", []string{"b", "a", "b"}), Subjects{"anna": {"a", "b"}}},
		"covered":    {start.With("anna", []string{"pay.cards", "pay.*.eu"}), start},
		"other user": {start.With("bert", []string{"pay.cards"}), Subjects{"anna": {"pay.>"}, "bert": {"pay.cards"}, Former: {"a", "pay.>"}}},
		"removed":    {start.Without([]string{"pay.>"}), Subjects{Former: {"a"}}},
		"emptied":    {start.Without(start.All()), nil},
		"copies":     {Subjects{Copied: {"a"}}.Without([]string{"a"}), Subjects{Copied: {"a"}}},
		"translated": {start.Translate(func(string) string { return "bert" }), Subjects{"bert": {"pay.>"}, Former: {"a", "pay.>"}}},
		"unchanged":  {start, Subjects{"anna": {"pay.>"}, Former: {"a", "pay.>"}}},
	} {
		if !reflect.DeepEqual(row.got, row.want) {
			t.Errorf("%s: %v, want %v", name, row.got, row.want)
		}
	}
}

func TestSubjectsWidenBeyondTheirLimitAndStillCoverEachPattern(t *testing.T) {
	patterns := []string{"short"}
	for i := range 4000 {
		patterns = append(patterns, fmt.Sprintf("shop.%d.%s%d", i%2, strings.Repeat("x", 60), i))
	}
	got := Subjects(nil).With("anna", patterns)
	if want := (Subjects{"anna": {"shop.0.>", "shop.1.>", "short"}}); !reflect.DeepEqual(got, want) {
		t.Fatalf("%.200v, want %v", got, want)
	}
	if !got.Has("anna", patterns[7]) || got.Has("anna", "shop.2.x") || got.Has("anna", "shop.0") {
		t.Error("the wider patterns do not cover exactly their prefixes")
	}
}
