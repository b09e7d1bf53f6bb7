// Package transform renames subjects with the mapping functions of NATS (ADR-30).
//
// A transform has a source pattern and a destination. Each token of the destination is literal text, a final > that stands for
// the tokens that the source's > matches, or a function such as {{wildcard(1)}}, whose argument counts the source's * tokens.
package transform

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// ErrSource reports that the source of a transform is invalid. All other errors of New concern the destination.
var ErrSource = errors.New("invalid subject")

// Transform is immutable, and therefore safe for concurrent use.
type Transform struct {
	source string
	steps  []step // one for each token of the destination; nil if the subject stays as it is
}

// New compiles a transform. An empty source matches all subjects, and an empty destination keeps the subject.
func New(source, destination string) (*Transform, error) {
	t := &Transform{source: cmp.Or(source, ">")}
	if !address.ValidSubject(t.source) {
		return nil, fmt.Errorf("%w %q", ErrSource, source)
	}
	if destination == "" || destination == ">" && t.source == ">" {
		return t, nil
	}
	var err error
	t.steps, err = parse(strings.Split(t.source, "."), strings.Split(destination, "."))
	if err != nil {
		return nil, fmt.Errorf("invalid mapping destination: %w", err)
	}
	return t, nil
}

// Pattern returns a pattern that matches every result of Append.
func (t *Transform) Pattern() string {
	if t.steps == nil {
		return t.source
	}
	var tokens []string
	for _, s := range t.steps {
		switch {
		case s.function == literal:
			tokens = append(tokens, string(s.text))
		case s.yieldsOneToken():
			tokens = append(tokens, "*")
		default: // the number of tokens varies
			return strings.Join(append(tokens, ">"), ".")
		}
	}
	return strings.Join(tokens, ".")
}

// PatternFor works like Pattern for the subjects of a pattern that the source covers. It keeps the known tokens.
func (t *Transform) PatternFor(pattern string) string {
	if t.steps == nil {
		return pattern
	}
	subject := []byte(pattern)
	isOpen := func(position int) bool { return address.HasWildcard(tokenAt(subject, position)) }
	var tokens []string
	for _, s := range t.steps {
		hashesOpen := s.function == partition && len(s.positions) == 0 && address.HasWildcard(subject)
		isKnown := s.function != random && !hashesOpen && !slices.ContainsFunc(s.positions, isOpen)
		switch {
		case isKnown, s.function == rest:
			tokens = append(tokens, string(s.append(nil, subject)))
		case s.yieldsOneToken():
			tokens = append(tokens, "*")
		default:
			return strings.Join(append(tokens, ">"), ".")
		}
	}
	return strings.Join(tokens, ".")
}

func (s *step) yieldsOneToken() bool {
	switch s.function {
	case wildcard, partition, random, left, right:
		return true
	}
	return false
}

// Append appends the new subject to dst. It returns dst unchanged if the subject does not match the source. As in NATS, a
// subject with wildcards is never renamed.
//
// A function that cuts a token such as "*x" can produce a wildcard, so check a result before publishing to it.
func (t *Transform) Append(dst, subject []byte) (_ []byte, matches bool) {
	switch {
	case !address.Match(t.source, subject):
		return dst, false
	case t.steps == nil:
		return append(dst, subject...), true
	case address.HasWildcard(subject):
		return dst, false
	}
	for i := range t.steps {
		if i > 0 {
			dst = append(dst, '.')
		}
		dst = t.steps[i].append(dst, subject)
	}
	return dst, true
}

func (s *step) append(dst, subject []byte) []byte {
	switch s.function {
	case literal:
		return append(dst, s.text...)
	case rest:
		return append(dst, tokensFrom(subject, s.positions[0])...)
	case partition:
		return strconv.AppendUint(dst, uint64(s.hash(subject)%uint32(max(s.number, 1))), 10)
	case random:
		return strconv.AppendInt(dst, int64(rand.IntN(max(s.number, 1))), 10)
	case split:
		return appendSplit(dst, tokenAt(subject, s.positions[0]), s.text)
	}
	token := tokenAt(subject, s.positions[0])
	n := s.number
	if n <= 0 || n >= len(token) { // this includes wildcard, which has no number
		return append(dst, token...)
	}
	switch s.function {
	case left:
		return append(dst, token[:n]...)
	case right:
		return append(dst, token[len(token)-n:]...)
	case splitFromLeft:
		return appendSlices(dst, token, n, len(token))
	case splitFromRight:
		return appendSlices(dst, token, len(token)-n, len(token))
	case sliceFromLeft:
		return appendSlices(dst, token, n, n)
	default:
		return appendSlices(dst, token, cmp.Or(len(token)%n, n), n)
	}
}

// hash returns the 32-bit FNV-1a hash of the selected tokens, or of the whole subject if the step selects none.
func (s *step) hash(subject []byte) uint32 {
	const offsetBasis, prime = 2166136261, 16777619
	sum := uint32(offsetBasis)
	add := func(text []byte) {
		for _, c := range text {
			sum = (sum ^ uint32(c)) * prime
		}
	}
	if len(s.positions) == 0 {
		add(subject)
	}
	for _, position := range s.positions {
		add(tokenAt(subject, position))
	}
	return sum
}

// appendSlices cuts a token into one token of first bytes, and further tokens of at most size bytes.
func appendSlices(dst, token []byte, first, size int) []byte {
	dst = append(dst, token[:first]...)
	for start := first; start < len(token); start += size {
		dst = append(dst, '.')
		dst = append(dst, token[start:min(start+size, len(token))]...)
	}
	return dst
}

// appendSplit cuts a token at each delimiter, or after each character if the delimiter is empty. A subject cannot have empty
// tokens, so empty parts are left out, and a token that consists only of delimiters stays whole.
func appendSplit(dst, token, delimiter []byte) []byte {
	start := len(dst)
	for remaining := token; len(remaining) > 0; {
		var part []byte
		if len(delimiter) > 0 {
			part, remaining, _ = bytes.Cut(remaining, delimiter)
		} else {
			_, size := utf8.DecodeRune(remaining)
			part, remaining = remaining[:size], remaining[size:]
		}
		if len(part) > 0 && len(dst) > start {
			dst = append(dst, '.')
		}
		dst = append(dst, part...)
	}
	if len(dst) == start {
		return append(dst, token...)
	}
	return dst
}

func tokensFrom(subject []byte, position int) []byte {
	for range position {
		subject = subject[bytes.IndexByte(subject, '.')+1:]
	}
	return subject
}

func tokenAt(subject []byte, position int) []byte {
	token, _, _ := bytes.Cut(tokensFrom(subject, position), []byte("."))
	return token
}
