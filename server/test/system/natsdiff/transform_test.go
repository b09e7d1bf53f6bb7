package natsdiff

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// tokens joins between one and three random tokens, and perhaps an ending.
func (r *run) tokens(ending string, token func() string) string {
	all := []string{token(), token(), token()}[:1+r.IntN(3)]
	return strings.Join(all, ".") + ending
}

// mappingToken returns a token of a destination, which may be invalid. It avoids the differences that the manual lists.
func (r *run) mappingToken() string {
	index := 1 + r.IntN(2)
	cut := oneOf(r, "splitfromleft", "SplitFromRight", "sliceFromLeft", "slicefromright", "left", "Right")
	if r.IntN(20) == 0 {
		return oneOf(r, "*", ">", "", "$9", "{{}}", "{{other(1)}}", "{{wildcard()}}", "{{wildcard(1,1)}}", "{{left(1)}}", "{{left(1,x)}}",
			"{{partition()}}", "{{partition(2147483648)}}", "{{random(1,1)}}", "{{split(1)}}", "{{split(1,a b)}}", "{{left(1,1)", "a b")
	}
	return oneOf(r, "x", "$KV", fmt.Sprint("$", index), fmt.Sprintf("{{ wildcard( %d ) }}", index), fmt.Sprintf("{{random(%d)}}", r.IntN(2)),
		fmt.Sprintf("{{partition(%d%s)}}", r.IntN(1000), oneOf(r, "", ",1", ", 2, 1")),
		fmt.Sprintf("{{split(%d,%s)}}", index, oneOf(r, "-", " -", "b-", "")), fmt.Sprintf("{{%s(%d,%d)}}", cut, index, r.IntN(5)))
}

func TestTransformsBehaveAlike(t *testing.T) {
	t.Parallel()
	renamed := 0
	for seed := range uint64(20_000) {
		r := &run{Rand: rand.New(rand.NewPCG(seed, 0))}
		ending := oneOf(r, "", "", ".>")
		source := r.tokens(ending, func() string { return oneOf(r, "a", "*", "*", "*") })
		destination := r.tokens(oneOf(r, ending, ending, ending, ""), r.mappingToken)
		hasIdleIndex := !strings.Contains(source, "*") && strings.Contains(destination, "1)}}") // nats-server ignores it in partition
		if destination == "" || hasIdleIndex {
			continue
		}
		ours, err := transform.New(source, destination)
		if want := natsd.ValidateMapping(source, destination); (want == nil) != (err == nil) {
			t.Fatalf("seed %d: %q to %q: got %v, want %v", seed, source, destination, err, want)
		} else if err != nil {
			continue
		}
		theirs, _ := natsd.NewSubjectTransform(source, destination)
		for range 10 {
			subject := r.tokens(oneOf(r, "", ".y", ".y.z"), func() string { return oneOf(r, "a", "a", "1234567", "ab-c--d-", "-é-f", "--g", "-", "*") })
			want, err := theirs.Match(subject)
			got, matches := ours.Append(nil, []byte(subject))
			hasEmptyToken := err == nil && !address.ValidSubject(want) // split leaves these out
			if matches != (err == nil) || string(got) != want && !hasEmptyToken || matches && !address.Match(ours.Pattern(), got) {
				t.Fatalf("seed %d: %q to %q, with the pattern %q: %q became %q, want %q", seed, source, destination, ours.Pattern(), subject, got, want)
			}
			if matches {
				renamed++
			}
		}
	}
	if renamed < 10_000 {
		t.Errorf("only %d subjects were renamed", renamed)
	}
}
