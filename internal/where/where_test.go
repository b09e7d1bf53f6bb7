package where

import (
	"math/big"
	"slices"
	"strings"
	"testing"
)

const order = ` {"id": 9007199254740993, "customer": {"name": "anna", "zip": "01234", "note": null}, "paid": true, "total": "12.50",
	"items": [{"sku": "tea", "n": 2}, {"sku": "a=b", "n": 10}], "tags": ["x",["y"]], "k8s.pod": {"7": ""}, "at": "2026-03-01T10:00:00Z"}`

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
		},
		false: {
			"customer.name=ann", "customer.name=Anna", "name=anna", "customer.nam=anna", "customer.name.x=anna", "missing!=1", "missing=null", "customer.zip=1234",
			`paid="true"`, "id=9007199254740992", `id="9007199254740993"`, `total="12.5"`, "items.0.n=10", "items.2.n>0", "customer.name>5", "paid>a",
		},
	} {
		for _, condition := range conditions {
			if filter(t, "paid=true", condition).Matches([]byte(order)) != want {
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
		if filter(t, "a=é").Matches([]byte(data)) != want {
			t.Errorf("%.40q is not %t", data, want)
		}
	}
}

func TestMatchesDoesNotAllocate(t *testing.T) {
	f := filter(t, "items.n>5", "total=12.5", "customer.name=ben")
	data := []byte(order)
	if n := testing.AllocsPerRun(10, func() { f.Matches(data) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestParseRefusesBadConditions(t *testing.T) {
	for _, conditions := range [][]string{{""}, {"anna"}, {"=anna"}, {"a..b=1"}, {`a="b`}, {strings.Repeat(".a", 33) + "=1"}, slices.Repeat([]string{"a=1"}, 17)} {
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
