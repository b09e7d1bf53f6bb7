package partitioning

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

type values = map[string]string

func numbered(n int) values {
	all := values{}
	for i := range n {
		all[fmt.Sprint(i)] = "1"
	}
	return all
}

func TestWithAppliesChangesWithinTheLimits(t *testing.T) {
	before, _ := New(values{"a": "1"})
	for name, c := range map[string]struct {
		changes, want values
		refusal       string
	}{
		"added":           {changes: values{"B": "x=y z\r\n\t"}, want: values{"a": "1", "B": "x=y z\r\n\t"}},
		"replaced":        {changes: values{"a": "ü"}, want: values{"a": "ü"}},
		"removed":         {changes: values{"a": "", "absent": ""}, want: values{}},
		"at the limit":    {changes: values{"a": strings.Repeat("<", BytesMax-1)}, want: values{"a": strings.Repeat("<", BytesMax-1)}},
		"the sum counts":  {changes: values{"b": strings.Repeat("<", BytesMax-2)}, refusal: "256 KiB"},
		"too many":        {changes: numbered(CountMax), refusal: "10001 settings"},
		"no name":         {changes: values{"": "1"}, refusal: "not the key"},
		"name with space": {changes: values{"a b": "1"}, refusal: "not the key"},
		"name with =":     {changes: values{"a=b": "1"}, refusal: "not the key"},
		"long name":       {changes: values{strings.Repeat("n", NameBytesMax+1): "1"}, refusal: "not the key"},
		"NUL":             {changes: values{"a": "1\x00b=2"}, refusal: "not text"},
		"Latin-1":         {changes: values{"a": "\xfc"}, refusal: "not text"},
	} {
		got, err := before.With(c.changes)
		if c.refusal != "" {
			if err == nil || !strings.Contains(err.What, c.refusal) || got != before {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		parsed, parseErr := Parse(got.Stored())
		if err != nil || parseErr != nil || !maps.Equal(parsed.Values(), c.want) || parsed.ID() != got.ID() || got.ID() == before.ID() {
			t.Errorf("%s: %.80q, %v, %v", name, parsed.Values(), err, parseErr)
		}
	}
	if !maps.Equal(before.Values(), values{"a": "1"}) {
		t.Errorf("the earlier settings have become %v", before.Values())
	}
}

func TestStoredFormIsStable(t *testing.T) {
	s, _ := New(values{"b": "2", "a": "1"})
	if s.Stored() != "YT0xAGI9MgA=" {
		t.Errorf("stored as %s", s.Stored())
	}
}

func TestListingHasSizeAndDigestOfLargeValue(t *testing.T) {
	s, _ := New(values{"small": strings.Repeat("x", ListedBytesMax), "large": strings.Repeat("a", 1000)})
	listing := map[string]any{}
	s.AddTo(listing)
	const want = "(1000 bytes, sha256 41edece42d63e8d9bf515a9ba6932e1c20cbc9f5a5d134645adb5db1b9737ea3)"
	if got := Describe(listing["partitioner.large"]); got != want || listing["partitioner.small"] != strings.Repeat("x", ListedBytesMax) {
		t.Errorf("%s in %v", got, listing)
	}
}
