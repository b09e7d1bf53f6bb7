package subjectlist

import (
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Filter selects subjects. nil selects all of them. Its patterns are sorted by their prefixes.
type Filter []pattern

type pattern struct {
	text   string
	prefix string // text up to the first wildcard
	wild   bool   // text has a wildcard
	back   int    // distance to the nearest earlier pattern whose prefix begins this prefix; 0: there is none

	// Only for NewPage.
	from string
	most int
}

// Damaged is the subject of records that cannot be read. Every filter selects it, so that a reader finds the damage
// and reports it.
const Damaged = ""

// NewFilter returns the filter for patterns, in which * and > are wildcards.
func NewFilter(patterns []string) Filter {
	f := make(Filter, 0, len(patterns))
	for _, text := range patterns {
		p := pattern{text: text, prefix: text, wild: address.HasWildcard(text)}
		if p.wild {
			end := 0
			for token := range strings.SplitSeq(text, ".") {
				if token == "*" || token == ">" {
					break
				}
				end += len(token) + 1
			}
			p.prefix = text[:end]
		}
		f = append(f, p)
	}
	slices.SortFunc(f, func(a, b pattern) int { return strings.Compare(a.prefix, b.prefix) })
	for i := range f {
		for at := range f.chain(i - 1) {
			if strings.HasPrefix(f[i].prefix, f[at].prefix) {
				f[i].back = i - at
				break
			}
		}
	}
	return f
}

// chain yields an index, unless it is negative, and then those of the earlier patterns whose prefixes begin its prefix.
func (f Filter) chain(at int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for at >= 0 && yield(at) && f[at].back > 0 {
			at -= f[at].back
		}
	}
}

// lastUpTo returns the index of the last pattern whose prefix does not sort after a subject, or -1. Its chain includes all
// patterns whose prefixes begin the subject.
func lastUpTo[S string | []byte](f Filter, subject S) int {
	return sort.Search(len(f), func(i int) bool { return f[i].prefix > string(subject) }) - 1
}

// NewPage returns a filter for the subjects with a prefix that are not less than from. A search may end after the first
// most of them in each list.
func NewPage(prefix, from string, most int) Filter {
	return Filter{{text: ">", prefix: prefix, wild: true, from: max(prefix, from), most: most}}
}

// Page returns the bounds of a result of NewPage. For other filters, most is 0.
func (f Filter) Page() (from string, most int) {
	if len(f) != 1 {
		return "", 0
	}
	return f[0].from, f[0].most
}

// IsWild reports whether f may select subjects that it does not name.
func (f Filter) IsWild() bool {
	return f == nil || slices.ContainsFunc(f, func(p pattern) bool { return p.wild })
}

// HasPrefixes reports whether f has patterns, and none of them begins with a wildcard.
func (f Filter) HasPrefixes() bool { return len(f) > 0 && f[0].prefix != "" }

// Prefixes yields texts of which exactly one begins each subject that the patterns select.
func (f Filter) Prefixes(yield func(string) bool) {
	for i := range f {
		if f[i].back == 0 && !yield(f[i].prefix) {
			return
		}
	}
}

// Matches reports whether f selects a subject.
func Matches[S string | []byte](f Filter, subject S) bool {
	if f == nil || len(subject) == 0 {
		return true
	}
	for i := range f.chain(lastUpTo(f, subject)) {
		p := &f[i]
		n := len(p.prefix)
		if len(subject) < n || string(subject[:n]) != p.prefix || string(subject) < p.from {
			continue
		}
		if len(subject) == len(p.text) && !p.wild || p.wild && address.Match(p.text, subject) {
			return true
		}
	}
	return false
}

// mayMatch reports whether f may select a subject in [first, end). An empty end has no bound.
func (f Filter) mayMatch(first, end string) bool {
	if f == nil || first == Damaged {
		return true
	}
	beginsBeforeEnd := func(p *pattern) bool { return end == "" || max(p.prefix, p.from) < end }
	last := lastUpTo(f, first)
	for i := range f.chain(last) {
		p := &f[i]
		if beginsBeforeEnd(p) && (first == p.prefix || p.wild && strings.HasPrefix(first, p.prefix)) {
			return true
		}
	}
	return last+1 < len(f) && beginsBeforeEnd(&f[last+1])
}

// Name returns the text of one pattern.
func (f Filter) Name(i int) string { return f[i].text }
