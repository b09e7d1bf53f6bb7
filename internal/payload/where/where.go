// Package where selects records by their fields, for the CLI, the console and the HTTP API.
//
// A condition is a path, an operator and a value, such as customer.name=anna or items.price>=10. It holds if the
// comparison is true for any field that the path reaches, so no condition holds for a missing field. A path
// begins in the record's value, unless its first name is @key or @header.
package where

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/tidwall/gjson"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

const (
	conditionsMax = 16
	// depthMax limits the objects and arrays around a field, because each level scans its content again.
	depthMax = 32
)

// operators lists the longer operators before their prefixes.
var operators = []string{"!=", "<=", ">=", "==", "=", "<", ">", "~"}

// Filter holds conditions that must all be true. An empty Filter matches everything. It collects Evidence, and so is
// not safe for concurrent use.
type Filter []condition

// A part is where in a record the path of a condition begins.
type part int

const (
	inValue part = iota
	inKey
	inHeader
)

type condition struct {
	part     part
	path     string // with a dot before each name; for a header, only its name
	operator string
	value    string
	isQuoted bool     // only strings can be equal to the value
	number   *number  // nil: the value is not a number
	instant  *instant // nil: the value is not a time
	hint     string   // may be empty

	text      string // as the user has written it
	isNumeral bool   // the value has no quotes, and looks like a number
	seen      sightings
}

// Parse reads conditions.
func Parse(texts []string) (Filter, error) {
	if len(texts) > conditionsMax {
		return nil, fmt.Errorf("a search has at most %d conditions", conditionsMax)
	}
	var f Filter
	for _, text := range texts {
		c, err := parseCondition(text)
		if err != nil {
			return nil, fmt.Errorf("the condition %.80q %w", text, err)
		}
		if c.hint != "" {
			c.hint = fmt.Sprintf("the condition %.80q %s", text, c.hint)
		}
		f = append(f, c)
	}
	return f, nil
}

// Hint is the advice for an error of Parse.
const Hint = "write FIELD=VALUE, such as customer.name=anna; the other operators are != < <= > >= and ~ for contains"

func parseCondition(text string) (c condition, _ error) {
	path, operator, value := cutOperator(text)
	if operator == "" {
		return c, errors.New("has no operator")
	}
	c.text = text
	c.operator = operator
	path = strings.TrimSpace(path)
	value = strings.TrimSpace(value)
	if err := cmp.Or(c.setPath(path), c.setValue(value)); err != nil {
		return c, err
	}
	c.hint = c.hintFor(path)
	return c, nil
}

func (c *condition) setPath(path string) error {
	for _, prefix := range []string{"@header.", "@headers."} {
		if name, ok := strings.CutPrefix(path, prefix); ok && name != "" {
			c.part = inHeader
			c.path = unquoteName(name)
			return nil
		}
	}
	path = strings.NewReplacer("[]", "", "[*]", "", "[", ".", "]", "").Replace(path)
	if rest, ok := cutName("."+path, "@key"); ok {
		c.part = inKey
		path = rest
		if path == "" {
			return nil
		}
	}
	if path == "@header" || path == "@headers" {
		return errors.New("lacks the name of a header, as in @header.trace-id=7")
	}
	path = strings.TrimPrefix(strings.TrimPrefix(path, "$."), ".") // as in JSONPath and jq
	for name := range strings.SplitSeq(unquoteName(path), ".") {
		c.path += "." + unquoteName(name)
		if strings.HasSuffix(c.path, ".") {
			return errors.New("lacks the name of a field")
		}
		if strings.Count(c.path, ".") > depthMax {
			return fmt.Errorf("has more than %d names in its path", depthMax)
		}
	}
	return nil
}

func unquoteName(name string) string {
	for _, quote := range []string{`"`, "'", "`"} {
		if content, ok := unquote(name, quote); ok {
			return content
		}
	}
	return name
}

// unquote removes the quotes around a text, in which two quotes stand for one, as in SQL.
func unquote(text, quote string) (content string, ok bool) {
	content, begins := strings.CutPrefix(text, quote)
	content, ends := strings.CutSuffix(content, quote)
	if !begins || !ends || strings.Contains(strings.ReplaceAll(content, quote+quote, ""), quote) {
		return text, false
	}
	return strings.ReplaceAll(content, quote+quote, quote), true
}

func (c *condition) setValue(text string) error {
	if n, ok := parseNumber(text); ok {
		c.number = &n
	}
	c.value, c.isQuoted = unquote(text, "'")
	isJSON := strings.HasPrefix(text, `"`)
	if isJSON && json.Unmarshal([]byte(text), &c.value) != nil {
		if joined.MatchString(text) {
			return errors.New("has a value that is not a JSON string, and seems to join several conditions; give each of them separately")
		}
		return errors.New("has a value that begins with a quote, but is not a JSON string")
	}
	c.isQuoted = c.isQuoted || isJSON
	c.isNumeral = !c.isQuoted && isNumeral(c.value)
	isExact := isJSON && !strings.ContainsAny(c.operator, "<>")
	if at, ok := parseInstant(c.value); ok && !isExact {
		c.instant = &at
	}
	return nil
}

func cutOperator(text string) (path, operator, value string) {
	for i := range text {
		for _, operator := range operators {
			if value, ok := strings.CutPrefix(text[i:], operator); ok {
				return text[:i], operator, value
			}
		}
	}
	return text, "", ""
}

// ReadsKey reports whether a condition needs the decoded key.
func (f Filter) ReadsKey() bool { return f.reads(inKey) }

// ReadsValue reports whether a condition needs the decoded value.
func (f Filter) ReadsValue() bool { return f.reads(inValue) }

// ReadsHeaders reports whether a condition needs a header.
func (f Filter) ReadsHeaders() bool { return f.reads(inHeader) }

func (f Filter) reads(p part) bool {
	return slices.ContainsFunc(f, func(c condition) bool { return c.part == p })
}

// Matches reports whether all conditions hold for a record. It uses the decoded key and value if the record has them.
func (f Filter) Matches(r *recordjson.Record) bool {
	isMatch := true
	for i := range f {
		if c := &f[i]; isMatch || !c.isProven() {
			c.noteRecord(r)
			isMatch = c.holdsInRecord(r) && isMatch
		}
	}
	if !isMatch {
		return false
	}
	// This comes last, because most records do not match.
	return !f.ReadsValue() || isValid(documentOf(r.Value, &r.DecodedValue))
}

// ErrMalformed is the reason why a key or value that is almost JSON, such as one with NaN or a cut one, is not searched.
var ErrMalformed = errors.New("the data begins like JSON, but is not valid JSON")

// beginsLikeJSON accepts the start of an object or an array, but not a line of a log such as "[INFO] up" or "[12:00] up".
var beginsLikeJSON = regexp.MustCompile(`^(\{|\[\s*($|[\[{"]|NaN|-?Infinity|(-?\d[\d.]*([eE][-+]?\d+)?|true|false|null)\s*(,|$)))`).Match

// MalformedPart returns "value" or "key" if a condition needs a field of that part, and ErrMalformed applies to it.
// Otherwise it returns "". Such a record never matches.
func (f Filter) MalformedPart(r *recordjson.Record) string {
	readsKeyField := func(c condition) bool { return c.part == inKey && c.path != "" }
	switch {
	case f.ReadsValue() && isMalformed(documentOf(r.Value, &r.DecodedValue)):
		return "value"
	case slices.ContainsFunc(f, readsKeyField) && isMalformed(documentOf(r.Key, &r.DecodedKey)):
		return "key"
	}
	return ""
}

func isMalformed(document []byte) bool {
	document = bytes.TrimLeft(document, " \t\r\n")
	return len(document) > 0 && (document[0] == '{' || document[0] == '[') && !isValid(document) && beginsLikeJSON(document)
}

// isValid equals json.Valid. gjson is faster, but recurses without a limit, so it only gets documents that cannot nest deeply.
func isValid(document []byte) bool {
	const shortBytes = 16 << 10
	if len(document) <= shortBytes {
		return gjson.ValidBytes(document)
	}
	return json.Valid(document)
}

// documentOf returns nil for data that has a schema, but was not decoded.
func documentOf(raw []byte, decoded *recordjson.Decoded) []byte {
	if decoded.Err != nil {
		return nil
	}
	return bytes.TrimPrefix(decoded.Or(raw), []byte("\ufeff"))
}

// view avoids a copy. No part of its result may outlive the call of Matches.
func view(data []byte) string { return unsafe.String(unsafe.SliceData(data), len(data)) }

func (c *condition) holdsInRecord(r *recordjson.Record) bool {
	holdsForText := func(text []byte) bool {
		return text != nil && c.holdsFor(gjson.Result{Type: gjson.String, Str: view(text)})
	}
	switch {
	case c.part == inValue:
		return walk{c, r.DecodedValue.Branches()}.holdsIn(gjson.Parse(view(documentOf(r.Value, &r.DecodedValue))), c.path, 0)
	case c.part == inHeader:
		for _, h := range r.Headers {
			if string(h.Key) == c.path && holdsForText(h.Value) {
				return true
			}
		}
		return false
	case c.path == "" && r.DecodedKey.JSON == nil:
		return r.DecodedKey.Err == nil && holdsForText(r.Key)
	}
	key := documentOf(r.Key, &r.DecodedKey)
	return walk{c, r.DecodedKey.Branches()}.holdsIn(gjson.Parse(view(key)), c.path, 0) && isValid(key)
}

// A walk applies a condition to one document.
type walk struct {
	*condition
	branches map[string]bool // names that wrap the values of Avro unions, and that a path may leave out
}

// holdsIn follows the remaining path from a node. A name may contain dots, and an array stands for each of its elements.
func (c walk) holdsIn(node gjson.Result, path string, depth int) (holds bool) {
	if content, ok := c.unwrap(node, path == ""); ok && depth < depthMax {
		if c.holdsIn(content, path, depth+1) {
			return true
		}
		if path == "" && c.operator != "~" { // the wrapper itself would differ from every value
			return false
		}
	}
	isArray := node.IsArray()
	if path == "" && !isArray {
		return c.holdsFor(node)
	}
	if node.Type != gjson.JSON || depth == depthMax {
		return false
	}
	index := -1
	if isArray {
		index, path = cutIndex(path)
	}
	node.ForEach(func(key, child gjson.Result) bool {
		if isArray {
			holds = (index < 0 || index == int(key.Num)) && c.holdsIn(child, path, depth+1)
		} else if rest, ok := cutName(path, key.Str); ok {
			holds = c.holdsIn(child, rest, depth+1)
		}
		return !holds
	})
	return holds
}

func cutName(path, name string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path[1:], name)
	return rest, ok && (rest == "" || rest[0] == '.')
}

// cutIndex returns -1 and the whole path, unless the path begins with an index.
func cutIndex(path string) (index int, rest string) {
	name, _, _ := strings.Cut(strings.TrimPrefix(path, "."), ".")
	if !isDigits(name) {
		return -1, path
	}
	index, _ = strconv.Atoi(name) // an index that is too large becomes the largest
	return index, path[1+len(name):]
}

var primitiveTypes = []string{"int", "long", "float", "double", "string", "bytes"}

// unwrap returns the value of an Avro union that names its type. At the end of a path, it also recognises a primitive type
// without a schema, as in {"double":12}.
func (c walk) unwrap(node gjson.Result, isLast bool) (content gjson.Result, isWrapper bool) {
	if !node.IsObject() || !isLast && len(c.branches) == 0 {
		return node, false
	}
	members := 0
	node.ForEach(func(key, member gjson.Result) bool {
		members++
		content = member
		isWrapper = members == 1 && (c.branches[key.Str] || isLast && slices.Contains(primitiveTypes, key.Str))
		return isWrapper
	})
	return content, isWrapper
}

func (c *condition) holdsFor(field gjson.Result) bool {
	text := field.Raw
	if field.Type == gjson.String {
		text = field.Str
	}
	c.noteField(text, field.Type)
	if c.operator == "~" {
		return strings.Contains(text, c.value)
	}
	order, isComparable := c.compare(text, field.Type == gjson.String)
	if !isComparable {
		return c.operator == "!="
	}
	switch c.operator {
	case "!=":
		return order != 0
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	case ">=":
		return order >= 0
	}
	return order == 0
}

// compare orders a field and the value. Strings may hold numbers, because decimals and 64-bit numbers are often quoted.
func (c *condition) compare(field string, isString bool) (order int, isComparable bool) {
	if c.number != nil {
		n, ok := parseNumber(field)
		return n.compare(*c.number), ok
	}
	if c.instant != nil && isString {
		if at, ok := parseInstant(field); ok && at.hasDate == c.instant.hasDate {
			return at.Compare(c.instant.Time), true
		}
	}
	order = strings.Compare(field, c.value)
	return order, isString || order == 0 && !c.isQuoted
}
