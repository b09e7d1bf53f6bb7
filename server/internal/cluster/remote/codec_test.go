package remote

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// decoders read the parts of messages. Each returns what it has read.
var decoders = []func([]byte) (any, error){
	func(b []byte) (any, error) { h, _, err := parseHead(b); return h, err },
	func(b []byte) (any, error) { s, _, err := parseState(b); return s, err },
	func(b []byte) (any, error) { e, err := parseFault(b); return e, err },
	func(b []byte) (any, error) { g, _, err := parseGroup(b); return g, err },
	func(b []byte) (any, error) { all, err := parseOutcomes(b, 3); return all, err },
	func(b []byte) (any, error) { i, _, err := parseEarly(b, 3); return i, err },
	func(b []byte) (any, error) { return nil, checkRead(b, 0) },
}

// messages has an example for each decoder, and what it means.
func messages() ([][]byte, []any) {
	h := head{key: key{"0123456789abcdef0123456789abcdef", 7}, known: 3, run: 4, removed: removal.Position{Run: 5, Count: 6}}
	s := state{run: 1, truncations: 2, fell: -1, opened: 3, start: 4, end: 5, bytes: 6, segments: 7, epoch: 8, age: 9, durability: "disk", down: "full"}
	e := errcode.New(errcode.StorageFull, "there is no room", "free space")
	g := commitlog.Forwarded{
		Records: 2, Batches: append(batch("one"), batch("two")...),
		Conditions: []commitlog.Conditions{{ID: msgid.ID{1}, Next: 2}, {LastID: msgid.ID{3}}},
	}
	all := []commitlog.Outcome{{Base: 1, N: 1, Durability: "disk"}, {Base: 2, N: 1, Durability: "disk", Duplicate: true}, {N: 1, Durability: "disk", Err: e}}
	return [][]byte{
		h.append(nil), s.append(nil), appendFault(nil, e), append(appendGroup(nil, &g), g.Batches...),
		appendOutcomes(nil, all), appendEarly(nil, 2, 9), batch("v"),
	}, []any{h, s, e, g, all, int32(2), nil}
}

func TestCodecsRoundTrip(t *testing.T) {
	encoded, want := messages()
	for i, decode := range decoders {
		if got, err := decode(encoded[i]); err != nil || !reflect.DeepEqual(got, want[i]) {
			t.Errorf("%+v, %v; want %+v", got, err, want[i])
		}
		for n := range encoded[i] {
			if _, err := decode(encoded[i][:n]); err == nil && n > 0 {
				t.Errorf("%d of %d bytes are accepted as %T", n, len(encoded[i]), want[i])
			}
		}
	}
}

func TestParseGroupChecksChains(t *testing.T) {
	for i, chains := range [][]int32{{0, 0}, {0}, {0, 1, 2}, {0, 2}, {0, -1}} { // only the first is valid
		g := commitlog.Forwarded{Records: 2, Batches: append(batch("one"), batch("two")...), Chains: chains}
		encoded := append(appendGroup(nil, &g), g.Batches...)
		for n := range len(encoded) + 1 {
			got, _, err := parseGroup(encoded[:n])
			if valid := i == 0 && n == len(encoded); (err == nil) != valid || valid && !reflect.DeepEqual(got, g) {
				t.Errorf("chains %v, %d of %d bytes: %v, %v", chains, n, len(encoded), got.Chains, err)
			}
		}
	}
}

func TestHeadKeepsOnlyHexTopicIDs(t *testing.T) {
	for _, id := range []string{"", "one", "0123456789abcdef0123456789abcdef0123456789abcdef"} {
		h := head{key: key{topicID: id}}
		if got, _, err := parseHead(h.append(nil)); err != nil || got.topicID != "00000000000000000000000000000000" {
			t.Errorf("%q becomes %q, %v", id, got.topicID, err)
		}
	}
}

func FuzzDecoders(f *testing.F) {
	encoded, _ := messages()
	for _, b := range encoded {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		before := slices.Clone(b)
		for _, decode := range decoders {
			_, _ = decode(b)
		}
		if h, rest, err := parseHead(b); err == nil && !bytes.Equal(append(h.append(nil), rest...), b) {
			t.Errorf("the head %+v is encoded otherwise", h)
		}
		if s, rest, err := parseState(b); err == nil && !bytes.Equal(append(s.append(nil), rest...), b) {
			t.Errorf("the state %+v is encoded otherwise", s)
		}
		if !bytes.Equal(b, before) {
			t.Error("a decoder has changed its input")
		}
	})
}

// errCodec would close the connection, but only the group with the wrong batches should fail.
func TestParseGroupRejectsWrongBatchesWithoutCodecError(t *testing.T) {
	g := commitlog.Forwarded{Records: 2, Batches: batch("one")}
	if _, _, err := parseGroup(append(appendGroup(nil, &g), g.Batches...)); err == nil || errors.Is(err, errCodec) {
		t.Errorf("one record instead of two: %v", err)
	}
	if _, _, err := parseGroup(append(appendGroup(nil, &g), g.Batches[:record.HeaderBytes]...)); err == nil || errors.Is(err, errCodec) {
		t.Errorf("half a batch: %v", err)
	}
}

func TestCutAtomicRejectsImpossibleLengths(t *testing.T) {
	for name, lengths := range map[string][]byte{"cut off": {0, 2, 0}, "beyond the group": {0, 0, 0, 2}, "overlapping": {0, 2, 0, 1}} {
		if _, err := cutAtomic(lengths, make([]commitlog.Conditions, 2)); !errors.Is(err, errCodec) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
