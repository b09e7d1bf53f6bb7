package bridge

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestPatternsSelectWithAStarForAnyCharacters(t *testing.T) {
	for pattern, want := range map[string]bool{
		"billing.eu.paid": true, "billing.*": true, "*": true, "*paid": true, "b*.*.p*": true,
		"billing": false, "billing_*": false, "*eu": false, "billing.eu*eu.paid": false, "*us*": false,
	} {
		if got := (Patterns{pattern}).Selects("billing.eu.paid"); got != want {
			t.Errorf("%s: got %t", pattern, got)
		}
	}
}

func TestParseMirrorsNamesTheFault(t *testing.T) {
	for options, want := range map[string]string{
		`"kafka":"a:1, b:2","rate":"1MiB/s","user":"u","password":"secret","sasl":"PLAIN","tls":{}`: "<nil>",
		`"topics":["t"]`:                           "neither kafka nor nats",
		`"kafka":"a:1","nats":"b:2"`:               "mutually exclusive",
		`"kafka":"u:secret@a:1"`:                   "not an address",
		`"kafka":"a:1","topics":"t"`:               "topics is not a list",
		`"kafka":"a:1","topics":[]`:                "topics is empty",
		`"kafka":"a:1","groups":[]`:                "groups is empty",
		`"kafka":"a:1","topics":["a.>"]`:           "* matches any characters",
		`"kafka":"a:1","topic":["t"]`:              "did you mean topics",
		`"kafka":"a:1","rate":"fast"`:              "not a size",
		`"kafka":"a:1","token":"secret"`:           "only to nats",
		`"kafka":"a:1","user":"u"`:                 "belong together",
		`"kafka":"a:1","user":"u","sasl":"gssapi"`: "not supported",
		`"nats":"a:1","sasl":"plain"`:              "needs kafka",
	} {
		var value any
		if err := json.Unmarshal([]byte(`[{"name":"old",`+options+`}]`), &value); err != nil {
			t.Fatal(err)
		}
		_, err := ParseMirrors(value)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s", options, got, want)
		}
	}
}
