package recordjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestEncodeKeepsFieldsOfSeveralPieces(t *testing.T) {
	r := Record{Record: record.Record{
		Key: bytes.Repeat([]byte{0xff}, 2*pieceBytes+1), Value: []byte("x" + strings.Repeat("张😀\x00", pieceBytes)),
		Headers: []record.Header{{Key: []byte("b"), Value: []byte("1")}, {Key: []byte("a")}, {Key: []byte("b"), Value: []byte("2")}},
	}}
	text, err := r.MarshalJSON()
	var got struct {
		Key     []byte `json:"key_base64"`
		Value   string
		Headers json.RawMessage
	}
	if err := errors.Join(err, json.Unmarshal(text, &got)); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Key, r.Key) || got.Value != string(r.Value) || string(got.Headers) != `{"a":[""],"b":["1","2"]}` {
		t.Errorf("a key of %d bytes, a value of %d, and %s", len(got.Key), len(got.Value), got.Headers)
	}
}

func TestDecodeRefusesTextAfterTheObject(t *testing.T) {
	const object = `{"value":"a"}`
	for _, rest := range []string{object, "}" + object, " ]", ",", " x"} {
		if _, err := Decode([]byte(object+rest), 0); !errors.Is(err, ErrNoRecord) {
			t.Errorf("the object with %q after it: %v, want %v", rest, err, ErrNoRecord)
		}
	}
	if _, err := Decode([]byte(object+" \t\r\n"), 0); err != nil {
		t.Errorf("the object with white space after it: %v", err)
	}
}

func TestDecodeTakesNullInADecodedRecordForATombstone(t *testing.T) {
	if _, err := Decode([]byte(`{"topic":"t","partition":0,"offset":1,"value":null,"value_base64":"/w=="}`), 0); err == nil {
		t.Error("an ambiguous line is accepted")
	}
	for more, isTombstone := range map[string]bool{`"offset":1`: false, `"value_decoded":null`: false, `"value_decoded":{}`: true, `"key":"k"`: false} {
		r, err := Decode([]byte(`{"value":null,"value_base64":"/w==",`+more+`}`), 0)
		if err != nil || (r.Value == nil) != isTombstone {
			t.Errorf("with %s: %q, %v", more, r.Value, err)
		}
	}
}

func TestDecodeAcceptsAZoneWithoutColon(t *testing.T) {
	if r, err := Decode([]byte(`{"value":"","timestamp":"1970-01-01T01:00:00.007+0100"}`), 0); err != nil || r.Timestamp != 7 {
		t.Errorf("got %d, %v", r.Timestamp, err)
	}
}

func TestEncodeEscapesTextsAsEncodingJSONDoes(t *testing.T) {
	for _, value := range []string{"", `a"b\\c`, "<script>&", "\u2028\u2029", "\x00\b\f\n\r\t\x1f\x7f", "张😀"} {
		text, err := (&Record{Record: record.Record{Value: []byte(value)}}).MarshalJSON()
		want, _ := json.Marshal(value)
		if err != nil || !bytes.Contains(text, append([]byte(`"value":`), want...)) {
			t.Errorf("%q is written as %s, %v; want %s", value, text, err, want)
		}
		if got, err := Decode(text, 0); err != nil || got.Value == nil || string(got.Value) != value {
			t.Errorf("%q is read back as %q, %v", value, got.Value, err)
		}
	}
}
