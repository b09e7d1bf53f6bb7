package jsapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// parseConfig parses a configuration into a struct. Fields that the struct does not have are refused by name, unless their value
// asks for nothing. hints say what to do in place of some of them.
func parseConfig(text []byte, into any, hints map[string]string) *streams.Fault {
	if len(bytes.TrimSpace(text)) == 0 {
		return streams.ErrBadRequest
	}
	var fields map[string]json.RawMessage
	err := json.Unmarshal(text, &fields)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return streams.InvalidJSON(err)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if hasField(reflect.TypeOf(into).Elem(), name) || asksNothing(fields[name]) {
			continue
		}
		hint, ok := hints[name]
		if !ok {
			hint = "leave it out"
		}
		return streams.Refused(fmt.Sprintf("%q is", name), hint)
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

// streamHints say what to do in place of fields that topics do not have.
var streamHints = map[string]string{
	"mirror":            "name the stream in sources, or copy a stream of another cluster with the server's option mirrors",
	"placement":         "the cluster chooses the brokers",
	"allow_msg_counter": "keep the counter in a key-value store, and update it with its revision",
}

// consumerHints say what to do in place of fields that groups do not have.
var consumerHints = map[string]string{
	"rate_limit_bps": "clients may read as slowly as they like", "direct": "leave it out",
}

// sourceHints say what to do in place of the fields of a source that reach other servers.
var sourceHints = map[string]string{
	"external": "copy a stream of another domain, account or cluster with a bridge; see docs/guides/bridges.md",
	"consumer": "leave it out; the stream stores the position of its source",
}

// checkSourceFields refuses the unknown fields of the sources in a valid configuration of a stream.
func checkSourceFields(text []byte) *streams.Fault {
	var config struct {
		Sources []json.RawMessage `json:"sources"`
	}
	_ = json.Unmarshal(text, &config) // the caller has parsed it
	for _, source := range config.Sources {
		if fault := parseConfig(source, new(setting.Source), sourceHints); fault != nil {
			return fault
		}
	}
	return nil
}
