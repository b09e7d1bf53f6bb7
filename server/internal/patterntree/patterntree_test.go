package patterntree

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

func TestCollectFindsExactlyTheOverlappingPatterns(t *testing.T) {
	patterns := strings.Fields("a b * > a.a a.b a.* a.> *.a *.* *.> b.a.a a.*.b a.b.> *.*.* b.a a.a.a *.b.a")
	var tree Tree[string]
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
		t.Errorf("left: %v", tree.children)
	}
}
