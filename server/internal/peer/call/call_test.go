package call

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

func TestHandleCommandRejectsUnanswerableCalls(t *testing.T) {
	var r Registry
	ok := func(context.Context, struct{ N int }) (NoResult, error) { return nil, nil }
	r.Register(New[struct{ N int }, NoResult](Broker, "a").Handler(ok))
	r.Register(New[struct{ N int }, NoResult](Groups, "b").Handler(ok))
	for command, want := range map[string]string{
		`{"name":"a","later":1}`:                  "<nil>",
		`{"groups":{"kind":"b"},"name":"groups"}`: "<nil>",
		`{"name":"b"}`:                            `does not know the command "b"`,
		`null`:                                    `does not know the command ""`,
		`{"name":"groups","groups":{"kind":"groups"}}`: `does not know the request "groups"`,
		`{"name":"survey","survey":{"about":"a"}}`:     ErrStarting.Error(),
		`{"name":"groups"}`:                            "unexpected end",
		`{"name":1}`:                                   "cannot unmarshal",
		`{"name":"a","N":"x"}`:                         "cannot unmarshal",
	} {
		result, err := r.HandleCommand(t.Context(), []byte(command))
		if result != nil || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, %v", command, result, err)
		}
	}
}
