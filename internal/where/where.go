// Package where selects JSON documents by their fields, for the CLI, the console and the HTTP API.
//
// A condition is a path, an operator and a value, such as customer.name=anna or items.price>=10. It holds if the
// comparison is true for any field that the path reaches, so no condition holds for a missing field.
package where

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/tidwall/gjson"
)

const (
	conditionsMax = 16
	// depthMax limits the objects and arrays around a field, because each level scans its content again.
	depthMax = 32
)

// operators lists the longer operators before their prefixes.
var operators = []string{"!=", "<=", ">=", "==", "=", "<", ">", "~"}

// Filter holds conditions that must all be true. An empty Filter matches everything.
type Filter []condition

type condition struct {
	path     string // with a dot before each name
	operator string
	value    string
	isQuoted bool    // only strings can be equal to the value
	number   *number // nil: the value is not a number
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
	path = strings.NewReplacer("[]", "", "[*]", "", "[", ".", "]", "").Replace(strings.TrimSpace(path))
	c.path = "." + strings.TrimPrefix(strings.TrimPrefix(path, "$."), ".") // as in JSONPath and jq
	if strings.Contains(c.path+".", "..") {
		return c, errors.New("lacks the name of a field")
	}
	if strings.Count(c.path, ".") > depthMax {
		return c, fmt.Errorf("has more than %d names in its path", depthMax)
	}
	c.operator = operator
	c.value = strings.TrimSpace(value)
	c.isQuoted = strings.HasPrefix(c.value, `"`)
	if n, ok := parseNumber(c.value); ok {
		c.number = &n
	}
	if c.isQuoted && json.Unmarshal([]byte(c.value), &c.value) != nil {
		return c, errors.New("has a value that begins with a quote, but is not a JSON string")
	}
	return c, nil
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

// Matches reports whether data is valid JSON for which all conditions hold.
func (f Filter) Matches(data []byte) bool {
	if len(f) == 0 {
		return true
	}
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	document := gjson.Parse(unsafe.String(unsafe.SliceData(data), len(data))) // no part of it outlives the call
	for i := range f {
		if !f[i].holdsIn(document, f[i].path, 0) {
			return false
		}
	}
	return json.Valid(data) // last, because most records do not match
}

// holdsIn follows the remaining path from a node. A name may contain dots, and an array stands for each of its elements.
func (c *condition) holdsIn(node gjson.Result, path string, depth int) (holds bool) {
	isArray := node.IsArray()
	if path == "" && !isArray {
		return c.holdsFor(unwrap(node))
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

// unwrap returns the value of an Avro union that names its primitive type, as in {"double":12}.
func unwrap(field gjson.Result) gjson.Result {
	if !field.IsObject() {
		return field
	}
	content := field
	members := 0
	field.ForEach(func(key, member gjson.Result) bool {
		members++
		if slices.Contains([]string{"int", "long", "float", "double", "string", "bytes"}, key.Str) {
			content = member
		}
		return members == 1
	})
	if members > 1 {
		return field
	}
	return content
}

func (c *condition) holdsFor(field gjson.Result) bool {
	text := field.Raw
	if field.Type == gjson.String {
		text = field.Str
	}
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
	order = strings.Compare(field, c.value)
	return order, isString || order == 0 && !c.isQuoted
}
