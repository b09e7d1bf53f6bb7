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
		`"topics":["t"]`:                                        "neither kafka nor nats",
		`"kafka":"a:1","nats":"b:2"`:                            "mutually exclusive",
		`"kafka":"u:secret@a:1"`:                                "not an address",
		`"kafka":"a:1","topics":"t"`:                            "topics source data must be an array",
		`"kafka":"a:1","topics":[]`:                             "topics is empty",
		`"kafka":"a:1","groups":[]`:                             "groups is empty",
		`"kafka":"a:1","topics":["a.>"]`:                        "* matches any characters",
		`"kafka":"a:1","topic":["t"]`:                           "unknown option topic",
		`"kafka":"a:1","rate":"fast"`:                           "not a size",
		`"kafka":"a:1","token":"secret"`:                        "only to nats",
		`"kafka":"a:1","user":"u"`:                              "belong together",
		`"kafka":"a:1","user":"u","sasl":"gssapi"`:              "not supported",
		`"trunkline":"a:1, b:2","users":false,"token":"secret"`: "<nil>",
		`"trunkline":"u:secret@a:1"`:                            "trunkline is not an address",
		`"trunkline":"a:1","kafka":"b:2"`:                       "excludes kafka",
		`"trunkline":"a:1","users":"no"`:                        "users expected type 'bool'",
		`"trunkline":"a:1","users":true,"topics":["t"]`:         "not copied together",
		`"trunkline":"a:1","domain":"d"`:                        "only to nats",
		`"trunkline":"a:1","user":"u","sasl":"plain"`:           "needs kafka",
		`"trunkline":"a:1","tls":true`:                          "not a mapping",
		`"kafka":"a:1","users":false`:                           "only to trunkline",
		`"nats":"a:1","sasl":"plain"`:                           "needs kafka",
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

func TestMirrorCopiesClusterAndUsersUnlessRestricted(t *testing.T) {
	for options, want := range map[string][2]bool{
		`"trunkline":"a:1"`:                {true, true},
		`"trunkline":"a:1","users":true`:   {true, true},
		`"trunkline":"a:1","users":false`:  {true, false},
		`"trunkline":"a:1","groups":["g"]`: {false, true},
		`"trunkline":"a:1","topics":["t"]`: {false, false},
		`"kafka":"a:1"`:                    {false, false},
	} {
		var value any
		if err := json.Unmarshal([]byte(`[{"name":"old",`+options+`}]`), &value); err != nil {
			t.Fatal(err)
		}
		all, err := ParseMirrors(value)
		if err != nil {
			t.Fatal(err)
		}
		var m Mirror // as the process of the mirror gets it
		text, _ := json.Marshal(all[0])
		err = json.Unmarshal(text, &m)
		if got := [2]bool{m.CopiesCluster(), m.CopiesUsers()}; err != nil || got != want {
			t.Errorf("%s: got %v and %v, want %v", options, got, err, want)
		}
	}
}
