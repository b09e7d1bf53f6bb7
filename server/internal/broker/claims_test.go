package broker

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

func TestClaimsFindExactlyTheOverlappingPatterns(t *testing.T) {
	patterns := strings.Fields("a b * > a.a a.b a.* a.> *.a *.* *.> b.a.a a.*.b a.b.> *.*.*")
	var tree claims
	for _, p := range patterns {
		tree.add(tokensOf(p), p)
	}
	for removed, next := range patterns {
		for _, wanted := range patterns {
			found := make(map[string]bool)
			tree.collect(tokensOf(wanted), found)
			for i, p := range patterns {
				if found[p] != (i >= removed && address.Overlap(p, wanted)) {
					t.Errorf("after %d removals, %s finds %s: %v", removed, wanted, p, found[p])
				}
			}
		}
		tree.remove(tokensOf(next), next)
	}
	if len(tree.next) > 0 {
		t.Errorf("left: %v", tree.next)
	}
}
