package where

import (
	"encoding/json"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const order = ` {"id": 9007199254740993, "customer": {"name": "anna", "zip": "01234", "note": null}, "paid": true, "total": "12.50",
	"items": [{"sku": "tea", "n": 2}, {"sku": "a=b", "n": 10}], "tags": ["x",["y"]], "k8s.pod": {"7": ""}, "at": "2026-03-01T10:00:00Z"}`

func valued(text string) *recordjson.Record {
	return &recordjson.Record{Record: record.Record{Value: []byte(text)}}
}

func filter(t *testing.T, conditions ...string) Filter {
	t.Helper()
	f, err := Parse(conditions)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestMatchesComparesFields(t *testing.T) {
	for want, conditions := range map[bool][]string{
		true: {
			"customer.name=anna", `.customer.name == "anna"`, "$.customer.name~nn", "customer.name!=ben", "customer.zip=01234", "customer.note=null",
			"customer!=null", "paid=true", "id=9007199254740993", "id>9007199254740992", "total=12.5", "total>9", "total<=1.25e1", "items.sku=a=b",
			"items.1.n>=10", "items[0].sku=tea", "items[].n<3", "tags=y", "k8s.pod.7=", "at>2026-02-28",
			"customer.name='anna'", `"customer"."name"='anna'`, `customer['name']=anna`, `"customer.name"=anna`,
		},
		false: {
			"customer.name=ann", "customer.name=Anna", "name=anna", "customer.nam=anna",
			"customer.name.x=anna", "missing!=1", "missing=null", "customer.zip=1234",
			`paid="true"`, "id=9007199254740992", `id="9007199254740993"`, `total="12.5"`, "items.0.n=10", "items.2.n>0", "customer.name>5", "paid>a",
		},
	} {
		for _, condition := range conditions {
			if filter(t, "paid=true", condition).Matches(valued(order)) != want {
				t.Errorf("%s is not %t", condition, want)
			}
		}
	}
}

func TestMatchesNeedsValidJSON(t *testing.T) {
	for data, want := range map[string]bool{
		`{"\u0061":"\u00e9"}`: true, "\ufeff" + `{"a":"é"}`: true, `[{"a":"é"}]`: true, `{"a":{"string":"é"}}`: true,
		`{"a":{"string":"é","b":1}}`: false, `{"a":{"b":"é"}}`: false,
		`{"a":"é"`: false, `{"a":"é"}x`: false, "": false, "a=é": false, strings.Repeat("[", 1<<20): false,
	} {
		if filter(t, "a=é").Matches(valued(data)) != want {
			t.Errorf("%.40q is not %t", data, want)
		}
	}
}

func TestMatchesDoesNotAllocate(t *testing.T) {
	f := filter(t, "items.n>5", "total=12.5", "customer.name=ben")
	data := valued(order)
	if n := testing.AllocsPerRun(10, func() { f.Matches(data) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestParseRefusesBadConditions(t *testing.T) {
	for _, conditions := range [][]string{
		{""}, {"anna"}, {"=anna"}, {"a..b=1"}, {"@header=1"}, {`a="b" and c="d"`},
		{`a="b`}, {strings.Repeat(".a", 33) + "=1"}, slices.Repeat([]string{"a=1"}, 17),
	} {
		if _, err := Parse(conditions); err == nil {
			t.Errorf("%q is accepted", conditions)
		}
	}
}

func TestNumbersCompareLikeFractions(t *testing.T) {
	all := strings.Fields("0 -0 0.00 0e5 1 1.0 10 1e1 0.1 1E-1 0.09 -0.09 -1 -10 100.001 1e+2 0.001e5 18446744073709551615 18446744073709551614")
	for _, a := range all {
		for _, b := range all {
			x, _ := parseNumber(a)
			y, _ := parseNumber(b)
			exactA, _ := new(big.Rat).SetString(a)
			exactB, _ := new(big.Rat).SetString(b)
			if got := x.compare(y); got != exactA.Cmp(exactB) {
				t.Errorf("%s and %s have the order %d", a, b, got)
			}
		}
	}
}

func expect(t *testing.T, r *recordjson.Record, conditions map[string]bool) {
	t.Helper()
	for condition, want := range conditions {
		if filter(t, condition).Matches(r) != want {
			t.Errorf("%s is not %t", condition, want)
		}
	}
}

func TestMatchesComparesTimesAsInstants(t *testing.T) {
	expect(t, valued(`{"at":"2026-01-31T14:30:00.25Z","local":"2026-01-31 14:30:00.5","day":"2026-01-31","clock":"14:30:00.25"}`), map[string]bool{
		"at>=2026-01-31T14:30:00Z": true, "at<2026-01-31T14:30:00Z": false, `at>"2026-01-31T14:30:00Z"`: true,
		"at=2026-01-31T14:30:00.250Z": true, "at='2026-01-31T14:30:00.250Z'": true, `at="2026-01-31T14:30:00.250Z"`: false,
		"at=2026-01-31T15:30:00.25+01:00": true, "at=2026-01-31T15:30:00.25 01:00": true, "at<2026-01-31T10:00-05:00": true,
		"at>2026-01-31": true, "at>2026-01": true, "at~14:30": true, "local=2026-01-31T14:30:00.500": true,
		"day>=2026-01-31T00:00:00Z": true, "day>2026-01-31": false, "clock=14:30:00.250": true,
		"at=2026-01-31 14:30:00.250 UTC": true, "at=2026-01-31 15:30:00.25 +01:00": true, "at=2026-01-31 09:30:00.25 -0500 EST": true,
		"at=2026-01-31T15:30:00.25+01:00[Europe/Paris]": true, "clock=15:30:00.25+01:00": true,
	})
}

func TestMatchesComparesRangesOfHoursAsText(t *testing.T) {
	expect(t, valued(`{"hours":"09:00-17:00"}`), map[string]bool{"hours=09:00-17:00": true, "hours=10:00-16:00": false})
}

func TestMatchesLetsPathsOmitUnionBranches(t *testing.T) {
	r := valued(`{"shop.Shipped":{"order":70,"colour":{"shop.Colour":"RED"},"to":{"city":"Porto"}}}`)
	expect(t, r, map[string]bool{"order=70": false})
	r.DecodedValue = recordjson.Decoded{JSON: r.Value, Schema: &recordjson.Schema{Branches: map[string]bool{"shop.Shipped": true, "shop.Colour": true}}}
	expect(t, r, map[string]bool{
		"order=70": true, "shop.Shipped.order=70": true, "shop.Returned.order=70": false, "order!=70": false,
		"colour=RED": true, "colour!=RED": false, "colour~Colour": true, "colour.shop.Colour=RED": true, "city=Porto": false,
	})
}

func TestMatchesReadsKeysAndHeaders(t *testing.T) {
	r := valued(`{"@key":"field"}`)
	r.Key = []byte(`{"id":7}`)
	r.Headers = []record.Header{{Key: []byte("a.b"), Value: []byte("x")}, {Key: []byte("a.b"), Value: []byte("12")}, {Key: []byte("null")}}
	expect(t, r, map[string]bool{
		"@key.id=7": true, "@key.id>7": false, `@key={"id":7}`: true, "@key=field": false, ".@key=field": true, "id=7": false,
		"@header.a.b=x": true, "@headers.a.b>9": true, "@header.a=x": false, "@header.missing!=x": false, "@header.null=": false,
	})
	r.Value = nil
	r.DecodedKey.JSON = []byte(`"anna"`)
	expect(t, r, map[string]bool{"@key=anna": true, "@key!=anna": false, "@header.a.b=x": true})
}

func TestHintsNameOtherSyntax(t *testing.T) {
	for want, conditions := range [][]string{
		{"a=war and peace", "a='x and b=1'", `a=">4"`, "a=100%", "first name=anna", "a=",
			"a=/tmp/", "a=it's", "a=YQ==", "a>=2026-01-31 14:30", "a[*].b=1", "a>2026-01", "a=now"},
		{
			"a=x and b=5", "a='x' OR b='y'", "a=x && b=5", "a=1,b=2", "a<>4", "a=>4", "a===4",
			"a!==4", "a=~x", "a!~x", "a=an*", "a~%an%", "a=True", "a='x", "where a=1", "(a=1)",
			"a->b=1", "/a/b=1", "a.*.b=1", "a[-1]=1", "@value.a=1", "{a=1}", "1<a<5", "a=x|y", "a=(1,2)", "a=1..5", "a=x OR y", "a=4 or 5", "a=an*a",
			"a>now-1h", "a>31.01.2026", "a>2026-01-31 14:30 CET", `a="2026-01-31T14:30:00.250Z"`,
		},
	} {
		for _, condition := range conditions {
			if hints := filter(t, condition).Hints(); len(hints) != want {
				t.Errorf("%s has the hints %q", condition, hints)
			}
		}
	}
}

func TestMalformedPartSeparatesBrokenJSONFromText(t *testing.T) {
	for want, values := range map[string][]string{
		"value": {`{"name":"anna","x":NaN}`, ` {"name":"an`, "\ufeff{", `{"a":1}{"a":2}`, `[{"name":"anna"}`, "[1, NaN]", "[-Infinity]", "["},
		"":      {"", "anna", `{"name":"ben"}`, "[1]", `"cut`, "[INFO] up", "[2026-03-01 10:00] up", "[1] up"},
	} {
		for _, value := range values {
			if got := filter(t, "name=anna").MalformedPart(valued(value)); got != want {
				t.Errorf("%q: got %q", value, got)
			}
		}
	}
	r := valued("{")
	r.Key = r.Value
	for condition, want := range map[string]string{"@key.id=1": "key", "@key=a": "", "@header.a=1": ""} {
		if got := filter(t, condition).MalformedPart(r); got != want {
			t.Errorf("%s: got %q", condition, got)
		}
	}
}

func TestIsValidAgreesWithStandardLibraryOnDamagedDocuments(t *testing.T) {
	const whole = ` {"a":[0,-10.25e+3,true,false,null,{},[]], "b":"\n\u00e9é"} `
	documents := []string{strings.Repeat("[", 1<<20) + strings.Repeat("]", 1<<20)}
	for at := range len(whole) {
		documents = append(documents, whole[:at], whole[:at]+whole[at+1:])
		for value := range 256 {
			head := whole[:at] + string([]byte{byte(value)})
			documents = append(documents, head+whole[at:], head+whole[at+1:])
		}
	}
	for _, document := range documents {
		if got, want := isValid([]byte(document)), json.Valid([]byte(document)); got != want {
			t.Errorf("isValid(%.80q) = %t, want %t", document, got, want)
		}
	}
}
