package jsapi

import (
	"testing"
)

func TestScopeOfCreationOverlapsOnlyMessagesThatMayConcernTheStream(t *testing.T) {
	request := func(subject, payload string) Scope { return ScopeOfRequest(apiPrefix+subject, []byte(payload)) }
	creation := request("STREAM.CREATE.A_B", `{"name":"A_B","subjects":["a.*","x"]}`)
	for name, row := range map[string]struct {
		later Scope
		want  bool
	}{
		"recorded subject":        {ScopeOfSubject("a.1"), true},
		"name of the topic":       {ScopeOfSubject("A_B"), true},
		"colliding name":          {ScopeOfSubject("A.B"), true},
		"wildcard":                {ScopeOfSubject("*.1"), true},
		"other subject":           {ScopeOfSubject("a.1.2"), false},
		"same stream":             {request("STREAM.INFO.A_B", ""), true},
		"its consumer":            {request("CONSUMER.DURABLE.CREATE.A_B.c", "{}"), true},
		"its message":             {request("DIRECT.GET.A_B.x", ""), true},
		"other stream":            {request("CONSUMER.MSG.NEXT.C.c", "1"), false},
		"other creation":          {request("STREAM.CREATE.C", `{"subjects":["c.>"]}`), false},
		"invalid creation":        {request("STREAM.CREATE.C", `{`), false},
		"overlapping creation":    {request("STREAM.CREATE.C", `{"subjects":["c","a.>"]}`), true},
		"overlapping update":      {request("STREAM.UPDATE.C", `{"subjects":["x"]}`), true},
		"name as default subject": {request("STREAM.CREATE.x", `{}`), true},
		"source":                  {request("STREAM.CREATE.C", `{"sources":[{"name":"A_B"}]}`), true},
		"list":                    {request("STREAM.LIST", ""), true},
		"account":                 {request("INFO", ""), true},
		"lookup of its subject":   {request("STREAM.NAMES", `{"subject":"a.1"}`), true},
		"lookup of another":       {request("STREAM.NAMES", `{"subject":"c.1"}`), false},
	} {
		if got := creation.Overlaps(row.later); got != row.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestIsCreationAnswerRecognisesOnlyThatType(t *testing.T) {
	for group, h := range handlers {
		text, err := (&answer{kind: h.kind, Body: success{true}}).encode()
		if err != nil || IsCreationAnswer(text) != (group == "STREAM.CREATE") {
			t.Errorf("%s: %s, %v", group, text, err)
		}
	}
}
