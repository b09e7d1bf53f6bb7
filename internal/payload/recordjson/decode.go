package recordjson

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// ErrNoRecord is the error for a line that is not a record.
var ErrNoRecord = errors.New("not a record")

// field is a member of a line that is absent, null or a text.
type field struct {
	present bool
	text    []byte // nil: absent or null
}

// UnmarshalJSONFrom is called for null, too.
func (f *field) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	value, err := d.ReadValue()
	if err != nil {
		return err
	}
	*f = field{present: true}
	switch value.Kind() {
	case jsontext.KindNull:
		return nil
	case jsontext.KindString:
		f.text, err = jsontext.AppendUnquote(make([]byte, 0, len(value)), value)
		return err
	}
	return &jsonv2.SemanticError{JSONKind: value.Kind()}
}

// recordLine is a record in the protocol's JSON. Its offset and partition are ignored, because it is published as new.
type recordLine struct {
	Topic       json.RawMessage     `json:"topic"`
	Partition   json.RawMessage     `json:"partition"`
	Offset      json.RawMessage     `json:"offset"`
	Timestamp   field               `json:"timestamp"`
	Key         field               `json:"key"`
	KeyBase64   field               `json:"key_base64"`
	Value       field               `json:"value"`
	ValueBase64 field               `json:"value_base64"`
	Headers     map[string][]string `json:"headers"`
	HeaderList  []headerLine        `json:"header_list"`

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
	Name        field `json:"name"`
	NameBase64  field `json:"name_base64"`
	Value       field `json:"value"`
	ValueBase64 field `json:"value_base64"`
}

// parseTime reads a time in RFC 3339, which may have a blank in place of its T, and a zone without a colon.
func parseTime(text []byte) (int64, error) {
	withT := bytes.Replace(text, []byte(" "), []byte("T"), 1)
	if ms, ok := timestamp.Parse(withT); ok {
		return int64(ms), nil
	}
	if at, err := time.Parse("2006-01-02T15:04:05Z0700", string(withT)); err == nil {
		return at.UnixMilli(), nil
	}
	var ms timestamp.Milli
	if err := ms.UnmarshalText(text); err != nil {
		return 0, fmt.Errorf("%w: %v", ErrNoRecord, err)
	}
	return int64(ms), nil
}

// lineOptions match names without regard to case, and let the last of two equal names count.
var lineOptions = jsonv2.JoinOptions(
	jsonv2.RejectUnknownMembers(true), jsonv2.MatchCaseInsensitiveNames(true), json.MatchCaseSensitiveDelimiter(true),
	jsontext.AllowDuplicateNames(true),
)

var kindNames = map[jsontext.Kind]string{
	jsontext.KindString: "string", jsontext.KindNumber: "number", jsontext.KindTrue: "bool", jsontext.KindFalse: "bool",
	jsontext.KindBeginObject: "object", jsontext.KindBeginArray: "array",
}

// fieldForms shows the members that are not texts, or need a certain text.
var fieldForms = map[string]string{
	"timestamp": `"2026-11-22T08:00:00.000Z"`, "headers": `{"name":["text"]}`, "header_list": `[{"name":"text","value":"text"}]`,
}

// explain describes why a line cannot be read. It replaces an error about Go's types by the form that the field needs.
func explain(text []byte, err error) string {
	if !utf8.Valid(text) {
		return "it has bytes that are not UTF-8; save the input as UTF-8, or write bytes as key_base64 and value_base64"
	}
	if bytes.HasPrefix(bytes.TrimLeft(text, " \t"), []byte{'['}) {
		return "it begins a JSON array; write one object on each line, as jq -c '.[]' does"
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return syntax.Err.Error()
	}
	wrong, ok := errors.AsType[*jsonv2.SemanticError](err)
	if !ok {
		return err.Error()
	}
	if errors.Is(err, jsonv2.ErrUnknownName) {
		return fmt.Sprintf("json: unknown field %q", wrong.JSONPointer.LastToken())
	}
	kind := kindNames[wrong.JSONKind]
	path := slices.Collect(wrong.JSONPointer.Tokens())
	if len(path) == 0 {
		return fmt.Sprintf(`it is a JSON %s; write an object such as {"key":"text","value":"text"}`, kind)
	}
	name := path[0]
	return fmt.Sprintf(`%s has a JSON %s in the wrong place; write "%s":%s`, name, kind, name, cmp.Or(fieldForms[name], `"text"`))
}

// Decode parses a record in JSON. Without a timestamp it gets the one given.
// A misspelt or missing field is an error, so that no data is lost silently.
func Decode(text []byte, milli int64) (m record.Record, err error) {
	var l recordLine
	if err := jsonv2.Unmarshal(text, &l, lineOptions); err != nil {
		return m, fmt.Errorf("%w: %s", ErrNoRecord, explain(text, err))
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
	case at.text != nil:
		m.Timestamp, err = parseTime(at.text)
	case at.present:
		m.Timestamp = timestamp.None
	default:
		m.Timestamp = milli
	}
	if err != nil {
		return m, err
	}
	m.Headers, err = l.headers()
	return m, err
}

// value returns the record's value. A null beside value_base64 is either a user's deletion of a printed record, or what a
// program such as jq writes for an unused field.
func (l *recordLine) value() ([]byte, error) {
	hasBoth := l.Value.present && l.Value.text == nil && l.ValueBase64.text != nil
	switch {
	case hasBoth && l.ValueDecoded != nil && string(l.ValueDecoded) != "null":
		return nil, nil
	case hasBoth && l.Topic != nil && l.Partition != nil && l.Offset != nil:
		return nil, fmt.Errorf(`%w: it has "value":null and value_base64; remove value_base64 for a tombstone, or value to keep the bytes`, ErrNoRecord)
	}
	return fieldBytes("value", l.Value, l.ValueBase64)
}

// headers returns the record's headers from header_list, which keeps all of them in order, or else from headers.
func (l *recordLine) headers() ([]record.Header, error) {
	if len(l.Headers) == 0 && l.HeaderList == nil {
		return nil, nil
	}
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

func fieldBytes(name string, plain, base field) ([]byte, error) {
	switch {
	case plain.text != nil && base.text != nil:
		return nil, fmt.Errorf("%w: it has both %s and %s_base64", ErrNoRecord, name, name)
	case base.text == nil:
		return plain.text, nil
	}
	b, err := base64.StdEncoding.AppendDecode([]byte{}, base.text)
	if err != nil {
		return nil, fmt.Errorf("%w: %s_base64 is not valid base64", ErrNoRecord, name)
	}
	return b, nil
}
