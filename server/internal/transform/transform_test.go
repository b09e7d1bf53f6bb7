package transform

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

func TestAppendRenamesMatchingSubjectsWithoutAllocating(t *testing.T) {
	for _, c := range []struct{ source, destination, subject, want, pattern string }{
		{"", "", "a.b", "a.b", ">"},
		{"a.*", "", "a.b", "a.b", "a.*"},
		{"a.*", "", "b.b", "", "a.*"},
		{"", "x.>", "a.b", "x.a.b", "x.>"},
		{"a.*", "x.$1", "a.*", "", "x.*"},
		{"a.*.*.>", "$KV.$2.{{ Wildcard( 1 ) }}.>", "a.b.c.d.e", "$KV.c.b.d.e", "$KV.*.*.>"},
		{"*.*", "{{partition(1000,1,2)}}", "foo.bar", "720", "*"},
		{"foobar", "{{partition(1000)}}.{{partition(0)}}.{{random(1)}}", "foobar", "720.0.0", "*.*.*"},
		{"*", "x.{{split(1,-)}}.y", "--a--b-", "x.a.b.y", "x.>"},
		{"*", "{{split(1,-)}}", "--", "--", ">"},
		{"*", "{{split(1,)}}", "aé", "a.é", ">"},
		{"*", "{{splitFromLeft(1,2)}}", "12345", "12.345", ">"},
		{"*", "{{splitfromright(1,2)}}", "12345", "123.45", ">"},
		{"*", "{{SliceFromLeft(1,2)}}", "12345", "12.34.5", ">"},
		{"*", "{{slicefromright(1,2)}}", "12345", "1.23.45", ">"},
		{"*", "{{left(1,2)}}.{{right(1,2)}}.{{left(1,9)}}", "12345", "12.45.12345", "*.*.*"},
	} {
		tr, err := New(c.source, c.destination)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		subject := []byte(c.subject)
		got, matches := tr.Append([]byte("kept "), subject)
		if string(got) != "kept "+c.want || matches != (c.want != "") || tr.Pattern() != c.pattern || matches && !address.Match(c.pattern, c.want) {
			t.Errorf("%+v: got %q, %v and the pattern %q", c, got, matches, tr.Pattern())
		}
		if n := testing.AllocsPerRun(10, func() { tr.Append(got[:0], subject) }); n > 0 {
			t.Errorf("%+v: %v allocations", c, n)
		}
	}
}

func TestNewRejectsInvalidTransforms(t *testing.T) {
	for _, source := range []string{"a..b", "a.>.b", "a b"} {
		if _, err := New(source, "x"); !errors.Is(err, ErrSource) {
			t.Errorf("source %q: got %v", source, err)
		}
	}
	for _, destination := range []string{
		"x.*", "x.>", ">.x", "x..y", "x y", "$0", "$2", "{{wildcard()}}", "{{wildcard(1,1)}}", "{{wildcard(1}}", "{{unknown(1)}}", "{{left(1)}}",
		"{{left(1,x)}}", "{{partition(-1)}}", "{{partition(2147483648)}}", "{{partition(2,2)}}", "{{random(1,1)}}", "{{split(1,a b)}}",
	} {
		if _, err := New("a.*", destination); err == nil || errors.Is(err, ErrSource) {
			t.Errorf("destination %q: got %v", destination, err)
		}
	}
}
