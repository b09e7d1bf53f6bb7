package where

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

// sightings is the set of the things that one condition has met in the records.
type sightings uint8

const (
	sawRecord       sightings = 1 << iota // the part of a record was readable
	sawDocument                           // the part was able to have the field
	sawField                              // the path has reached a value
	sawNumber                             // the value was a number, or a string with a number
	sawComparable                         // the value had the type of the condition's value
	sawNumberAsText                       // a string with a number was ordered as text, against something like 1,000
)

// Evidence says what each condition of a Filter has met, so that a search can explain an empty result.
type Evidence struct {
	filter Filter
	seen   [conditionsMax]sightings
}

// Evidence returns a snapshot of what Matches has met so far.
func (f Filter) Evidence() Evidence {
	e := Evidence{filter: f}
	for i := range f {
		e.seen[i] = f[i].seen
	}
	return e
}

// Add includes the evidence of another part of the same search.
func (e *Evidence) Add(more Evidence) {
	for i := range more.filter {
		e.filter = more.filter
		e.seen[i] |= more.seen[i]
	}
}

// Hints describes the conditions for which no record had a comparable value, unless Filter.Hints has explained them.
func (e Evidence) Hints() (all []string) {
	for i := range e.filter {
		c := &e.filter[i]
		if reason := c.explain(e.seen[i]); reason != "" && c.hint == "" {
			all = append(all, fmt.Sprintf("the condition %.80q %s", c.text, reason))
		}
	}
	return all
}

func (c *condition) explain(seen sightings) string {
	const nothing, plainNumber = "had nothing to compare, because ", "write a number as in JSON, such as 1000 or 0.4"
	switch {
	case seen&sawNumberAsText != 0:
		return "has compared numbers as text; " + plainNumber + ", or quote the value if you mean text"
	case seen&sawRecord == 0, seen&sawComparable != 0:
		return ""
	case seen&sawDocument == 0:
		return nothing + "no searched record has JSON or data with a schema in that place"
	case seen&sawField == 0 && c.part == inHeader:
		return nothing + "no searched record has this header; the case of its name matters"
	case seen&sawField == 0 && c.path == "":
		return nothing + "no searched record has a key"
	case seen&sawField == 0:
		return nothing + "no searched record has this field; case matters, and a path begins inside the value, as in customer.name"
	case c.number != nil:
		return nothing + "the field is not a number in any searched record; quote the value to compare text"
	case c.instant != nil && seen&sawNumber != 0:
		return nothing + "the field has numbers instead of times; write the time as a number in the field's unit"
	case c.instant != nil:
		return nothing + "the field is not such a time in any searched record"
	case seen&sawNumber != 0:
		return nothing + "the field has numbers, and the value is text; " + plainNumber
	}
	return nothing + "the field has another type than the value in all searched records"
}

// isProven reports whether the condition has had something to compare.
func (c *condition) isProven() bool { return c.seen&sawComparable != 0 }

// noteRecord ignores data that cannot be decoded, because a search reports that separately.
func (c *condition) noteRecord(r *recordjson.Record) {
	raw, decoded := r.Value, &r.DecodedValue
	if c.part == inKey {
		raw, decoded = r.Key, &r.DecodedKey
	}
	if c.seen&sawDocument != 0 || c.part != inHeader && decoded.Err != nil {
		return
	}
	document := documentOf(raw, decoded)
	switch {
	case c.part == inHeader, c.path == "", isValid(document):
		c.seen |= sawRecord | sawDocument
	case !isMalformed(document):
		c.seen |= sawRecord
	}
}

func (c *condition) noteField(text string, kind gjson.Type) {
	isText := c.number == nil && c.instant == nil
	if c.isProven() && !(isText && c.isNumeral) {
		return
	}
	c.seen |= sawField
	_, isNumber := parseNumber(text)
	if isNumber {
		c.seen |= sawNumber
	}
	isOrdering := strings.ContainsAny(c.operator, "<>")
	var isComparable bool
	switch {
	case c.operator == "~":
		isComparable = true
	case c.number != nil:
		isComparable = isNumber
	case c.instant != nil:
		at, ok := parseInstant(text)
		isComparable = ok && at.hasDate == c.instant.hasDate
	case kind == gjson.String && isNumber && c.isNumeral && isOrdering:
		c.seen |= sawNumberAsText
	case kind == gjson.String:
		isComparable = !isNumber || c.isQuoted || !isOrdering && (!c.isNumeral || isDigits(c.value))
	case c.isQuoted || isOrdering:
	case kind == gjson.True || kind == gjson.False:
		isComparable = c.value == "true" || c.value == "false" || c.value == "null"
	default:
		isComparable = c.value == "null" || kind == gjson.JSON && strings.HasPrefix(c.value, "{")
	}
	if isComparable {
		c.seen |= sawComparable
	}
}

// isNumeral reports whether a text has digits and no letters, as a number in any notation does.
func isNumeral(text string) bool {
	return strings.ContainsFunc(text, unicode.IsDigit) && !strings.ContainsFunc(text, unicode.IsLetter)
}
