package where

import (
	"fmt"
	"regexp"
	"strings"
)

// These patterns recognise the syntax of other query languages. It is not refused, because it can be a field's real text.
var (
	joined      = regexp.MustCompile(`(?i)&&|\|\||\s(and|or)\s.*[=<>~]|['"]\s+(and|or)\s|[\s,;&][\w.@]+\s*!?[=<>~]`)
	keyword     = regexp.MustCompile(`(?i)(^|\s)(where|not|and|or|select)\s|[()]|^!|[!^$*:]$`)
	wildcard    = regexp.MustCompile(`^[*%^]|\*$|\.\*|\pL[%$]$|^/[^/]+/i$`)
	otherSymbol = regexp.MustCompile(`^(True|TRUE|False|FALSE|None|NULL)$`)
)

// Hints describes the conditions that are valid, but seem to be written in another syntax.
func (f Filter) Hints() (all []string) {
	for i := range f {
		if f[i].hint != "" {
			all = append(all, f[i].hint)
		}
	}
	return all
}

func (c *condition) hintFor(path string) string {
	var advice string
	switch {
	case unquoteName(path) == path && keyword.MatchString(path):
		return fmt.Sprintf("looks for a field with the name %.80q; write only a path before the operator, such as customer.name", path)
	case c.isQuoted || c.value == "":
		return ""
	case strings.ContainsAny(c.value[:1], "=<>~"):
		advice = "the operators are = != < <= > >= and ~ for contains"
	case joined.MatchString(c.value):
		advice = "give each condition separately, and all of them must hold"
	case wildcard.MatchString(c.value):
		advice = "there are no wildcards or regular expressions, but ~ finds a part of a field"
	case otherSymbol.MatchString(c.value):
		advice = "JSON has true, false and null"
	case strings.IndexAny(c.value, "'`‘“„") == 0:
		advice = `only a pair of ' or " quotes a value`
	default:
		return ""
	}
	return fmt.Sprintf("compares with the text %.80q; %s; if you mean this text, put it in double quotes", c.value, advice)
}
