package where

import (
	"fmt"
	"regexp"
	"strings"
)

// These patterns recognise the syntax of other query languages. It is not refused, because it can be a field's real text.
var (
	joined      = regexp.MustCompile(`(?i)&&|\|\||\s(and|or)\s.*[=<>~]|['"]\s+(and|or)\s|[\s,;&][\w.@]+\s*!?[=<>~]`)
	keyword     = regexp.MustCompile(`(?i)(^|\s)(where|not|and|or|select)\s|[()]|^!|[!^$*:-]$|^[{/]|(^|\.)[*#](\.|$)|\[[-?]|^@value\b`)
	wildcard    = regexp.MustCompile(`^[*%^]|\*$|\.\*|\pL[%$]$|\pL\*\pL|^/[^/]+/i$`)
	otherSymbol = regexp.MustCompile(`^(True|TRUE|False|FALSE|None|NULL)$`)
	choices     = regexp.MustCompile(`^[(\[].*(,|\sTO\s).*[)\]]$|^\w+(\|\w+)+$|\s(AND|OR)\s|^\d+(\.\.|\s+(and|or)\s+)\d+$`)
	otherTime   = regexp.MustCompile(`(?i)^(now|today|yesterday)\b|\sago$|^\d+[-/.]\d+[-/.]\d{4}\b|^\d{4}[-/]\d+[-/]\d`)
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
	_, isTime := parseInstant(c.value)
	isOrdering := strings.ContainsAny(c.operator, "<>")
	switch {
	case unquoteName(path) == path && keyword.MatchString(path):
		return fmt.Sprintf("looks for a field with the name %.80q; write only a path before the operator, such as customer.name", path)
	case c.isQuoted && c.instant == nil && c.operator != "~" && isTime && strings.Contains(c.value, ":"):
		return "compares text, so another zone or trailing zeros make a difference; remove the double quotes to compare instants"
	case c.isQuoted || c.value == "":
		return ""
	case strings.ContainsAny(c.value[:1], "=<>~"):
		advice = "the operators are = != < <= > >= and ~ for contains"
	case isOrdering && !isTime && otherTime.MatchString(c.value):
		advice = "write a time as 2026-01-31T14:30:00Z"
	case joined.MatchString(c.value), isOrdering && strings.ContainsAny(c.value, "=<>"):
		advice = "give each condition separately, and all of them must hold"
	case choices.MatchString(c.value):
		advice = "there are no lists or ranges, so search for each value, or use >= and <="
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
