package patterntree_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

func TestCollectFindsExactlyTheOverlappingPatterns(t *testing.T) {
	patterns := strings.Fields("a b * > a.a a.b a.* a.> *.a *.* *.> b.a.a a.*.b a.b.> *.*.* b.a a.a.a *.b.a")
	var tree patterntree.Tree[string]
	for _, p := range patterns {
		tree.Add(p, p)
	}
	for removed, next := range patterns {
		for _, wanted := range patterns {
			found := make(map[string]bool)
			tree.Collect(wanted, found)
			for i, p := range patterns {
				if found[p] != (i >= removed && address.Overlap(p, wanted)) {
					t.Errorf("after %d removals, %s finds %s: %v", removed, wanted, p, found[p])
				}
			}
		}
		tree.Remove(next, next)
	}
	if !tree.IsEmpty() {
		t.Errorf("left: %v", tree)
	}
}

func TestCollectCoveringFindsPatternsThatMatchAllSubjectsOfAnother(t *testing.T) {
	var tree patterntree.Tree[string]
	for _, p := range strings.Fields("a a.b a.* a.> *.b *.*.c b.>") {
		tree.Add(p, p)
	}
	for pattern, want := range map[string]string{
		"a": "a", "a.b": "*.b a.* a.> a.b", "a.*": "a.* a.>", "a.>": "a.>", "*.b": "*.b", "a.*.c": "*.*.c a.>", "b": "", "*.>": "", ">": "",
	} {
		found := make(map[string]bool)
		tree.CollectCovering(pattern, found)
		if got := strings.Join(slices.Sorted(maps.Keys(found)), " "); got != want {
			t.Errorf("%s is covered by %q, want %q", pattern, got, want)
		}
	}
}
