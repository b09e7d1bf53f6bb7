package recordjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// ErrNoRecord is the error for a line that is not a record.
var ErrNoRecord = errors.New("not a record")

// optional is a field of JSON that may be absent, null or a value.
type optional[T any] struct {
	present bool
	value   *T // nil: null
}

// UnmarshalJSONFrom is called for null, too. It reads from the line's decoder, so that an error names the field.
func (o *optional[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	o.present = true
	return jsonv2.UnmarshalDecode(d, &o.value)
}

// recordLine is a record in the protocol's JSON. Its offset and partition are ignored, because it is published as new.
type recordLine struct {
	Topic       json.RawMessage      `json:"topic"`
	Partition   json.RawMessage      `json:"partition"`
	Offset      json.RawMessage      `json:"offset"`
	Timestamp   optional[recordTime] `json:"timestamp"`
	Key         optional[string]     `json:"key"`
	KeyBase64   optional[string]     `json:"key_base64"`
	Value       optional[string]     `json:"value"`
	ValueBase64 optional[string]     `json:"value_base64"`
	Headers     map[string][]string  `json:"headers"`
	HeaderList  []headerLine         `json:"header_list"`

	// The results of decoding are ignored, because the line also has the original bytes.
	KeyDecoded       json.RawMessage `json:"key_decoded"`
	KeyMessage       string          `json:"key_message"`
	KeySchemaID      json.RawMessage `json:"key_schema_id"`
	KeySchemaGUID    json.RawMessage `json:"key_schema_guid"`
	KeyDecodeError   json.RawMessage `json:"key_decode_error"`
	ValueDecoded     json.RawMessage `json:"value_decoded"`
	ValueMessage     string          `json:"value_message"`
	ValueSchemaID    json.RawMessage `json:"value_schema_id"`
	ValueSchemaGUID  json.RawMessage `json:"value_schema_guid"`
	ValueDecodeError json.RawMessage `json:"value_decode_error"`
}

type headerLine struct {
	Name        optional[string] `json:"name"`
	NameBase64  optional[string] `json:"name_base64"`
	Value       optional[string] `json:"value"`
	ValueBase64 optional[string] `json:"value_base64"`
}

// recordTime is a time in RFC 3339, which may have a blank in place of its T, and a zone without a colon.
type recordTime timestamp.Milli

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *recordTime) UnmarshalText(text []byte) error {
	withT := bytes.Replace(text, []byte(" "), []byte("T"), 1)
	if ms, ok := timestamp.Parse(withT); ok {
		*t = recordTime(ms)
		return nil
	}
	if at, err := time.Parse("2006-01-02T15:04:05Z0700", string(withT)); err == nil {
		*t = recordTime(at.UnixMilli())
		return nil
	}
	return (*timestamp.Milli)(t).UnmarshalText(text) // for its error
}

// explain replaces an error about Go's types by the form that the field needs.
func explain(err error) error {
	var wrong *json.UnmarshalTypeError
	if !errors.As(err, &wrong) {
		return err
	}
	field, _, _ := strings.Cut(wrong.Field, ".")
	form, ok := map[string]string{
		"timestamp": `"2026-11-22T08:00:00.000Z"`, "headers": `{"name":["text"]}`, "header_list": `[{"name":"text","value":"text"}]`,
	}[field]
	switch {
	case field == "":
		return fmt.Errorf(`it is a JSON %s; write an object such as {"key":"text","value":"text"}`, wrong.Value)
	case !ok:
		form = `"text"`
	}
	return fmt.Errorf(`%s has a JSON %s in the wrong place; write "%s":%s`, field, wrong.Value, field, form)
}

// Decode parses a record in JSON. Without a timestamp it gets the one given.
// A misspelt or missing field is an error, so that no data is lost silently.
func Decode(text []byte, milli int64) (m record.Record, err error) {
	if !utf8.Valid(text) {
		return m, fmt.Errorf("%w: it has bytes that are not UTF-8; save the input as UTF-8, or write bytes as key_base64 and value_base64", ErrNoRecord)
	}
	if bytes.HasPrefix(bytes.TrimLeft(text, " \t"), []byte{'['}) {
		return m, fmt.Errorf("%w: it begins a JSON array; write one object on each line, as jq -c '.[]' does", ErrNoRecord)
	}
	var l recordLine
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&l); err != nil {
		return m, fmt.Errorf("%w: %v", ErrNoRecord, explain(err))
	}
	if rest := text[d.InputOffset():]; len(bytes.TrimSpace(rest)) > 0 {
		return m, fmt.Errorf("%w: more data follows the object", ErrNoRecord)
	}
	if hasLoneSurrogate(text) {
		return m, fmt.Errorf(`%w: it has half of a surrogate pair, \uD800 to \uDFFF, which is not a character`, ErrNoRecord)
	}
	if !l.Value.present && !l.ValueBase64.present {
		return m, fmt.Errorf(`%w: it has no value; write "value":null for a record whose value is null`, ErrNoRecord)
	}
	if m.Key, err = fieldBytes("key", l.Key, l.KeyBase64); err != nil {
		return m, err
	}
	if m.Value, err = l.value(); err != nil {
		return m, err
	}
	switch at := l.Timestamp; {
	case at.value != nil:
		m.Timestamp = int64(*at.value)
	case at.present:
		m.Timestamp = timestamp.None
	default:
		m.Timestamp = milli
	}
	m.Headers, err = l.headers()
	return m, err
}

// value returns the record's value. A null beside value_base64 is either a user's deletion of a printed record, or what a
// program such as jq writes for an unused field.
func (l *recordLine) value() ([]byte, error) {
	hasBoth := l.Value.present && l.Value.value == nil && l.ValueBase64.value != nil
	switch {
	case hasBoth && l.ValueDecoded != nil && string(l.ValueDecoded) != "null":
		return nil, nil
	case hasBoth && l.Topic != nil && l.Partition != nil && l.Offset != nil:
		return nil, fmt.Errorf(`%w: it has "value":null and value_base64; remove value_base64 for a tombstone, or value to keep the bytes`, ErrNoRecord)
	}
	return fieldBytes("value", l.Value, l.ValueBase64)
}

// hasLoneSurrogate reports whether JSON that can be read escapes half of a surrogate pair, which encoding/json replaces.
func hasLoneSurrogate(text []byte) bool {
	for i := 0; i+1 < len(text); i++ {
		if text[i] != '\\' {
			continue
		}
		i++
		if text[i] != 'u' {
			continue
		}
		unit := func(at int) string {
			if at+6 > len(text) || text[at] != '\\' || text[at+1] != 'u' {
				return ""
			}
			return strings.ToLower(string(text[at+2 : at+6]))
		}
		switch first := unit(i - 1); {
		case first >= "dc00" && first <= "dfff":
			return true
		case first >= "d800" && first < "dc00":
			if second := unit(i + 5); second < "dc00" || second > "dfff" {
				return true
			}
			i += 6
		}
	}
	return false
}

// headers returns the record's headers from header_list, which keeps all of them in order, or else from headers.
func (l *recordLine) headers() ([]record.Header, error) {
	var all []record.Header
	if l.HeaderList == nil {
		for _, name := range slices.Sorted(maps.Keys(l.Headers)) {
			key := []byte(name) // a copy for each value would need memory in the square of the line's length
			for _, value := range l.Headers[name] {
				all = append(all, record.Header{Key: key, Value: []byte(value)})
			}
		}
		return all, nil
	}
	shown, comparable := make(map[string][]string), l.Headers != nil
	for _, h := range l.HeaderList {
		name, err := fieldBytes("name", h.Name, h.NameBase64)
		if err == nil && name == nil {
			err = fmt.Errorf("%w: a header has no name", ErrNoRecord)
		}
		if err != nil {
			return nil, err
		}
		value, err := fieldBytes("value", h.Value, h.ValueBase64)
		if err != nil {
			return nil, err
		}
		all = append(all, record.Header{Key: name, Value: value})
		shown[string(name)] = append(shown[string(name)], string(value))
		comparable = comparable && utf8.Valid(name) // headers shows another name
	}
	if comparable && !sameNames(shown, l.Headers) {
		return nil, fmt.Errorf("%w: headers and header_list differ; change both, or remove one of them", ErrNoRecord)
	}
	return all, nil
}

// sameNames reports whether headers matches header_list. Where the bytes are text, headers shows them as text.
func sameNames(shown, headers map[string][]string) bool {
	return maps.EqualFunc(shown, headers, func(a, b []string) bool {
		return slices.EqualFunc(a, b, func(value, text string) bool { return !utf8.ValidString(value) || value == text })
	})
}

func fieldBytes(name string, text, base optional[string]) ([]byte, error) {
	switch {
	case text.value != nil && base.value != nil:
		return nil, fmt.Errorf("%w: it has both %s and %s_base64", ErrNoRecord, name, name)
	case text.value != nil:
		return []byte(*text.value), nil
	case base.value == nil:
		return nil, nil
	}
	b, err := base64.StdEncoding.DecodeString(*base.value)
	if err != nil {
		return nil, fmt.Errorf("%w: %s_base64 is not valid base64", ErrNoRecord, name)
	}
	return b, nil
}
