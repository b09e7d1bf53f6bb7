package recordcmd

import (
	"reflect"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestRecordsKeepBinaryHeadersThatNameSchemas(t *testing.T) {
	const line = `{"value":"x","header_list":[{"name":"__key_schema_id-Base64","value":"AAAAAAo="},` +
		`{"name":"__value_schema_id-Base64","value":"AAAAAMg="},{"name":"own-Base64","value":"/w=="}]}`
	want := []trunkline.Header{
		{Name: "__key_schema_id", Value: []byte{0, 0, 0, 0, 10}}, {Name: "__value_schema_id", Value: []byte{0, 0, 0, 0, 200}},
		{Name: "own-Base64", Value: []byte("/w==")},
	}
	m, _, err := newLineSource(strings.NewReader(line), 1024, &pubFlags{records: true}).next()
	if err != nil || !reflect.DeepEqual(m.Headers, want) {
		t.Errorf("got %v, %v", m, err)
	}
}
