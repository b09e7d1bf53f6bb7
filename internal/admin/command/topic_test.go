package command

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestParseAdminTakesTheWordsOfTopicFromAPayload(t *testing.T) {
	large := strings.Repeat("x", 2000)
	for payload, want := range map[string]string{ // the settings of the partitioner and the audited words, or the error
		`["ALTER","t","partitioner.a=b=c","partitioner.d="]`: "map[a:b=c d:] [TOPIC ALTER t partitioner.a=b=c partitioner.d=]",
		`["alter","t","partitioner.a= ","sync=never"]`:       "map[a: ] [TOPIC ALTER t sync=never partitioner.*=(bytes=15,sha256=",
		`["ALTER","t","partitioner.a=` + large + `"]`:        "] [TOPIC ALTER t partitioner.*=(bytes=2014,sha256=",
		`["ALTER","t","partitioner.a=\u001b"]`:               "BAD_SETTING",
		`["ALTER","t","partitioner.a"]`:                      "BAD_ARGS",
		`[]`:                                                 "BAD_ARGS",
		`{"ALTER":"t"}`:                                      "BAD_JSON",
		"[\"\xff\"]":                                         "BAD_JSON",
	} {
		r, err := ParseAdmin(&line.Command{Verb: line.Topic, Args: [][]byte{[]byte("1")}, Payload: []byte(payload)})
		var got string
		if err != nil {
			got = string(err.Code)
		} else {
			got = fmt.Sprint(r.(request.AlterTopic).PartitionerSettings, request.Words(r))
		}
		if !strings.Contains(got, want) {
			t.Errorf("%.60s: %.200s", payload, got)
		}
	}
}
