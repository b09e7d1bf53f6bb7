package jsapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// parseConfig parses a configuration into a struct. Fields that the struct does not have are refused by name, unless their value
// asks for nothing. hints say what to do in place of some of them.
func parseConfig(text []byte, into any, hints map[string]string) *fault {
	if len(bytes.TrimSpace(text)) == 0 {
		return errBadRequest
	}
	var fields map[string]json.RawMessage
	err := json.Unmarshal(text, &fields)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return newFault(400, codeInvalidJSON, "invalid JSON: "+err.Error())
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if hasField(reflect.TypeOf(into).Elem(), name) || asksNothing(fields[name]) {
			continue
		}
		hint, ok := hints[name]
		if !ok {
			hint = "leave it out"
		}
		return refused(fmt.Sprintf("%q is", name), hint)
	}
	return nil
}

func hasField(t reflect.Type, name string) bool {
	for f := range t.Fields() {
		if f.Anonymous {
			if hasField(f.Type, name) {
				return true
			}
			continue
		}
		if tag, _, _ := strings.Cut(f.Tag.Get("json"), ","); strings.EqualFold(tag, name) {
			return true
		}
	}
	return false
}

// asksNothing reports whether a value has no effect: null, false, 0, no time, an empty text or list, or an object of such values.
func asksNothing(value json.RawMessage) bool {
	var v any
	return json.Unmarshal(value, &v) == nil && isNothing(v)
}

func isNothing(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case bool:
		return !v
	case float64:
		return v == 0
	case string:
		return v == "" || v == "none" || v == "default" || v == "0001-01-01T00:00:00Z" // no time
	case []any:
		return len(v) == 0
	case map[string]any:
		for _, one := range v {
			if !isNothing(one) {
				return false
			}
		}
		return true
	}
	return false
}
