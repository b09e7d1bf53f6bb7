package lines

import (
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func readAll(t *testing.T, r *Reader) []string {
	t.Helper()
	var got []string
	for {
		l, err := r.Next()
		if err == io.EOF {
			return got
		}
		if err != nil || l == nil {
			t.Fatal(l, err)
		}
		got = append(got, string(l))
	}
}

func TestReaderCutsAtLineFeedsOnly(t *testing.T) {
	long := strings.Repeat("l", 3*readBytes)
	for text, want := range map[string][]string{
		"":                                       nil,
		"\n":                                     {""},
		"a":                                      {"a"},
		"a\n":                                    {"a"},
		"a\r\n\rb\n\n":                           {"a\r", "\rb", ""},
		long + "\n" + "b\n" + "":                 {long, "b"},
		long:                                     {long},
		strings.Repeat("x", readBytes) + "\ny":   {strings.Repeat("x", readBytes), "y"},
		strings.Repeat("x", readBytes-1) + "\ny": {strings.Repeat("x", readBytes-1), "y"},
	} {
		for _, in := range []io.Reader{strings.NewReader(text), iotest.DataErrReader(iotest.HalfReader(strings.NewReader(text)))} {
			if got := readAll(t, NewReader(in, 4*readBytes)); !slices.Equal(got, want) {
				t.Errorf("%.20q: %d lines, want %d", text, len(got), len(want))
			}
		}
	}
	if _, err := NewReader(iotest.ErrReader(io.ErrClosedPipe), 9).Next(); err == nil || !strings.Contains(err.Error(), "after line 0") {
		t.Error(err)
	}
}

// encode writes text in UTF-16.
func encode(text string, bigEndian bool) string {
	var b strings.Builder
	for _, unit := range utf16.Encode([]rune(text)) {
		pair := []byte{byte(unit), byte(unit >> 8)}
		if bigEndian {
			slices.Reverse(pair)
		}
		b.Write(pair)
	}
	return b.String()
}

func TestReaderDecodesMarkedInput(t *testing.T) {
	const text = "zwölf 🚂\n{\"a\":1}\n"
	want := []string{"zwölf 🚂", `{"a":1}`}
	for name, in := range map[string]string{
		"UTF-8": text, "UTF-8 with a mark": "\xef\xbb\xbf" + text,
		"little endian": "\xff\xfe" + encode(text, false), "big endian": "\xfe\xff" + encode(text, true),
	} {
		for _, r := range []io.Reader{strings.NewReader(in), iotest.OneByteReader(strings.NewReader(in))} {
			if got := readAll(t, NewReader(r, 100)); !slices.Equal(got, want) {
				t.Errorf("%s: %q", name, got)
			}
		}
	}
}

func TestReaderKeepsBinaryLines(t *testing.T) {
	for in, want := range map[string]string{"\xff": "\xff", "\xef\xbb\x00": "\xef\xbb\x00", "{\x00\xfe": "{\x00\xfe", "\ufeff\xff\xfe": "\xff\xfe"} {
		if got := readAll(t, NewReader(strings.NewReader(in), 100)); !slices.Equal(got, []string{want}) {
			t.Errorf("%q: %q", in, got)
		}
	}
}

func TestReaderReturnsShortFirstLineWithoutReadingMore(t *testing.T) {
	in := iotest.TimeoutReader(strings.NewReader("a\n")) // only the second read fails
	if line, err := NewReader(in, 100).Next(); string(line) != "a" || err != nil {
		t.Errorf("%q, %v", line, err)
	}
	if _, err := in.Read(make([]byte, 1)); !errors.Is(err, iotest.ErrTimeout) {
		t.Errorf("the reader has read twice: %v", err)
	}
}

func TestParseRecordReadsBackWhatMarshalJSONWrites(t *testing.T) {
	header := func(name, value string) trunkline.Header {
		return trunkline.Header{Name: name, Value: []byte(value)}
	}
	at := time.UnixMilli(1764000000123).UTC()
	for name, m := range map[string]trunkline.Message{
		"plain":            {Key: []byte("k"), Value: []byte("v"), Timestamp: at},
		"null and no key":  {Timestamp: at},
		"empty":            {Key: []byte{}, Value: []byte{}, Timestamp: at},
		"bytes":            {Key: []byte("\xff\x00"), Value: []byte("\xfe"), Timestamp: at},
		"replacement":      {Key: []byte("\ufffd"), Value: []byte(`\ud800`), Timestamp: at},
		"no time":          {Value: []byte("v"), Timestamp: time.UnixMilli(trunkline.NoTimestamp).UTC()},
		"time in µs":       {Value: []byte("v"), Timestamp: time.UnixMilli(1764000000123000).UTC()},
		"headers in order": {Value: []byte("v"), Timestamp: at, Headers: []trunkline.Header{header("b", "2"), header("a", "1"), header("b", "3")}},
		"names by case":    {Value: []byte("v"), Timestamp: at, Headers: []trunkline.Header{header("key", "1"), header("Key", "2"), header("KEY", "3")}},
		"binary header":    {Value: []byte("v"), Timestamp: at, Headers: []trunkline.Header{header("retries", "\x00\x00\x01\xff")}},
		"null header":      {Value: []byte("v"), Timestamp: at, Headers: []trunkline.Header{{Name: "a"}, header("b", "")}},
		"unusual names": {
			Value: []byte("v"), Timestamp: at,
			Headers: []trunkline.Header{header("spring id", "x"), header("", " y "), header("\xff", "z"), header("\xfe", "z")},
		},
		"line ends, blanks": {Value: []byte("\r\n"), Timestamp: at, Headers: []trunkline.Header{header("a", " \r\n")}},
	} {
		r := trunkline.Record{Topic: "t", Key: m.Key, Value: m.Value, Timestamp: m.Timestamp, Headers: m.Headers}
		text, err := json.Marshal(&r)
		if err != nil {
			t.Fatal(err)
		}
		got, err := ParseRecord(text)
		got.Timestamp = got.Timestamp.UTC()
		if diff := cmp.Diff(m, got); diff != "" || err != nil {
			t.Errorf("%s, %s: %v\n%s", name, text, err, diff)
		}
	}
}

func TestParseRecordRejectsAmbiguousInput(t *testing.T) {
	for text, want := range map[string]string{
		`{}`: "no value", `null`: "no value", `{"key":"k"}`: "no value", ` `: "EOF", `[]`: "array", ` [{`: "array", `"x"`: "write an object",
		"{\"value\":\"\xe9\"}": "not UTF-8", `{"value":"\ud800"}`: "surrogate", `{"value":"\udc00x"}`: "surrogate", `{"value":"\ud800\u0041"}`: "surrogate",
		`{"value":"x","vlaue":1}`: "unknown field", `{"value":"x"} {}`: "after top-level value", `{"value":"x","value_base64":"eA=="}`: "both",
		`{"value_base64":"x"}`: "not valid base64", `{"value":"x","header_list":[{"value":"1"}]}`: "no name",
		`{"value":"x","headers":{"a":["2"]},"header_list":[{"name":"a","value":"1"}]}`: "differ",
		`{"value":"x","headers":{},"header_list":[{"name":"a","value":"1"}]}`:          "differ",
	} {
		if m, err := ParseRecord([]byte(text)); !errors.Is(err, ErrNoRecord) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %+v, %v; want %q", text, m, err, want)
		}
	}
	for text, want := range map[string]string{`{"value":"\ud83d\ude82"}`: "🚂", `{"value":"\\ud800"}`: `\ud800`, `{"value":"\uFFFD"}`: "\ufffd"} {
		if m, err := ParseRecord([]byte(text)); err != nil || string(m.Value) != want {
			t.Errorf("%s: %q, %v", text, m.Value, err)
		}
	}
}

func TestParseRecordShowsTheFormOfAField(t *testing.T) {
	for text, want := range map[string]string{
		`{"value":"v","timestamp":1700000000000}`:  `write "timestamp":"2026-11-22T08:00:00.000Z"`,
		`{"value":"v","headers":{"a":"b"}}`:        `write "headers":{"name":["text"]}`,
		`{"value":"v","key":17}`:                   `key has a JSON number in the wrong place; write "key":"text"`,
		`{"value":{"a":1}}`:                        `write "value":"text"`,
		`{"value":"v","header_list":[{"name":1}]}`: `write "header_list":[{`,
		`17`: `it is a JSON number; write an object`,
	} {
		if _, err := ParseRecord([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestParseRecordAcceptsABlankInATime(t *testing.T) {
	if m, err := ParseRecord([]byte(`{"value":"v","timestamp":"1970-01-01 01:00:01+01:00"}`)); err != nil || m.Timestamp.UnixMilli() != 1000 {
		t.Error(m.Timestamp, err)
	}
}
