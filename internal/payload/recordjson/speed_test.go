package recordjson

import (
	"io"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

var order = Record{Topic: "orders", Offset: 123456, Record: record.Record{
	Timestamp: 1_800_000_000_000, Key: []byte("anna"), Value: []byte(`{"id":123456,"shop":"007","note":"` + strings.Repeat("x", 64) + `"}`),
}}

func BenchmarkEncode(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		if err := order.Encode(io.Discard); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	text, _ := order.MarshalJSON()
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Decode(text, 0); err != nil {
			b.Fatal(err)
		}
	}
}
