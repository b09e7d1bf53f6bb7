package subjectlist

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

func TestFilterSelectsWhatAnyOfItsPatternsMatches(t *testing.T) {
	patterns := strings.Fields("a ab a.b a.bc a.* a.> a.b.> a.*.c *.b * b.a b.*.* ab.> c.c.c")
	subjects := strings.Fields("a a.a a.b a.b.a a.b.c a.bc a.c.c ab ab.a b b.a b.a.a b.b c.c c.c.c d")
	random := rand.New(rand.NewPCG(1, 1))
	for range 1000 {
		some := slices.DeleteFunc(slices.Clone(patterns), func(string) bool { return random.IntN(4) > 0 })
		f := NewFilter(some)
		for i, subject := range subjects {
			want := slices.ContainsFunc(some, func(p string) bool { return address.Match(p, subject) })
			if got := Matches(f, subject); got != want {
				t.Fatalf("%v selects %s: got %t", some, subject, got)
			}
			for _, first := range subjects[:i+1] {
				if want && !f.mayMatch(first, subject+"x") {
					t.Fatalf("%v skips the block from %s that has %s", some, first, subject)
				}
			}
		}
	}
}
