package where

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestEvidenceNamesConditionsThatHadNothingToCompare(t *testing.T) {
	const order = `{"name":"anna","total":"1200.00","weight":0.5,"ms":17,"paid":true,"at":"2026-01-01"}`
	for _, c := range []struct{ conditions, values, want string }{
		{"name=nobody weight>9 total=7 paid=false ms=null at<2020-01-01 ms~x total>'9,0' total=007", order, ""},
		{"name=nobody", "text {} " + order + " {}", ""},
		{"name=anna", "", ""},
		{"name=anna", `{"cut`, ""},
		{"name=anna", "\x81\xa4name\xa4anna", "has JSON"},
		{"Name=anna", order, "this field"},
		{"name=nobody value.name=anna", order, `"value.name=anna"`},
		{"@header.id=1", order, "this header"},
		{"@key=1", order, "a key"},
		{"weight>.4", order, "has numbers"},
		{"total=1,200", order, "has numbers"},
		{"total>1,000", `{"total":"none"} ` + order, "numbers as text"},
		{"ms>2026-01-01T00:00:00Z", order, "instead of times"},
		{"name>2026-01-01", order, "not such a time"},
		{"at>17", order, "not a number"},
		{"paid=yes", order, "another type"},
	} {
		var all Evidence
		for value := range strings.FieldsSeq(c.values) {
			f, _ := Parse(strings.Fields(c.conditions))
			f.Matches(&recordjson.Record{Record: record.Record{Value: []byte(value)}})
			all.Add(f.Evidence())
		}
		got := all.Hints()
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%s: got %q, want %q", c.conditions, got, c.want)
		}
	}
}
