package subjectindex

import (
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// filter selects subjects. nil selects all of them.
type filter []pattern

type pattern struct {
	text   string
	prefix string // text up to the first wildcard
	wild   bool   // text has a wildcard
}

// damaged is the subject of records that cannot be read. Every filter selects it, so that a reader finds the damage
// and reports it.
const damaged = ""

func newFilter(patterns []string) filter {
	f := make(filter, 0, len(patterns))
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
	return f
}

// wild reports whether f may select subjects that it does not name.
func (f filter) wild() bool {
	return f == nil || slices.ContainsFunc(f, func(p pattern) bool { return p.wild })
}

// matches reports whether f selects a subject.
func matches[S string | []byte](f filter, subject S) bool {
	if f == nil || len(subject) == 0 {
		return true
	}
	for i := range f {
		p := &f[i]
		n := len(p.prefix)
		if len(subject) < n || string(subject[:n]) != p.prefix {
			continue
		}
		if len(subject) == len(p.text) && !p.wild || p.wild && address.Match(p.text, subject) {
			return true
		}
	}
	return false
}

// mayMatch reports whether f may select a subject in [first, end). An empty end has no bound.
func (f filter) mayMatch(first, end string) bool {
	if f == nil || first == damaged {
		return true
	}
	for i := range f {
		p := &f[i]
		if (end == "" || p.prefix < end) && (first <= p.prefix || p.wild && strings.HasPrefix(first, p.prefix)) {
			return true
		}
	}
	return false
}
