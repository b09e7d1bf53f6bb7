package command

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestFetchNamesItsSession(t *testing.T) {
	const item = `[{"topic":"t","partition":1}]`
	for text, want := range map[string]string{
		`{"session":"open","partitions":` + item + `}`:      "true false 1 0",
		`{"session":"continue"}`:                            "false true 0 0",
		`{"session":"continue","forget":` + item + `}`:      "false true 0 1",
		`{"session":"open"}`:                                "BAD_ARGS",
		`{"session":"new","partitions":` + item + `}`:       "BAD_JSON",
		`{"partitions":` + item + `,"forget":` + item + `}`: "BAD_JSON",
	} {
		f, err := ParseFetch(&line.Command{Verb: line.Fetch, Payload: []byte(text)})
		got := fmt.Sprint(f.OpensSession, f.IsIncremental, len(f.Items), len(f.Forgotten))
		if err != nil {
			got = string(err.Code)
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
