package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
)

func TestTrimDeletesExactlyTheRecordsBelowItsPosition(t *testing.T) {
	at := withoutTopics(t).address
	for name, row := range map[string]struct {
		request       request.Admin
		isOpen, fails bool
		want          string
	}{
		"offset":                       {request: request.TrimTopic{To: *at("t/0@1")}, want: "[b c]"},
		"all but one":                  {request: request.TrimTopic{To: *at("t/0@-1")}, want: "[c]"},
		"all":                          {request: request.TrimTopic{To: *at("t/0")}, want: "[]"},
		"earlier topic":                {request: request.TrimTopic{To: *at("t/0"), ID: "old"}, fails: true, want: "[a b c]"},
		"deletion of an earlier topic": {request: request.DeleteTopic{Name: "t", ID: "old"}, fails: true, want: "[a b c]"},
		"all with a transaction":       {request.TrimTopic{To: *at("t/0")}, true, true, "[x]"},
		"up to a transaction":          {request.TrimTopic{To: *at("t/0@3")}, true, false, "[x]"},
		"into a transaction":           {request.TrimTopic{To: *at("t/0@4")}, true, true, "[a b c x]"},
		"Kafka: nothing":               {request: DeleteRecords{Name: "t"}, want: "[a b c]"},
		"Kafka: offset":                {request: DeleteRecords{Name: "t", Below: 2}, want: "[c]"},
		"Kafka: all":                   {request: DeleteRecords{Name: "t", Below: -1}, want: "[]"},
		"Kafka: negative":              {request: DeleteRecords{Name: "t", Below: -2}, fails: true, want: "[a b c]"},
		"Kafka: after the end":         {request: DeleteRecords{Name: "t", Below: 4}, fails: true, want: "[a b c]"},
		"Kafka: compacted":             {request: DeleteRecords{Name: "keyed"}, fails: true, want: "[a b c]"},
		"Kafka: with a transaction":    {DeleteRecords{Name: "t", Below: -1}, true, true, "[x]"},
	} {
		f := withTopics(t, "t", "keyed cleanup=compact")
		f.publish("t", "a", "b", "c")
		var by KafkaTransaction
		if row.isOpen {
			by = f.openTransaction("x", "t")
		}
		expect(t, name+": fails", f.do(f.local, row.request) != nil, row.fails)
		if row.isOpen {
			f.end(by, true, "t")
		}
		expect(t, name, f.read("t"), row.want)
	}
}
