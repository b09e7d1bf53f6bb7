package recordcmd

import (
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lines"
)

func TestDeduplicatesLosesNoSavedRecord(t *testing.T) {
	ids := newMessageIDs("orders")
	for _, row := range []struct {
		name, line string
		want       bool
	}{
		{"no id", `{"value":"v"}`, false},
		{"new record", `{"value":"v","headers":{"Nats-Msg-Id":["1"]}}`, true},
		{"its retry", `{"value":"v","headers":{"Nats-Msg-Id":["1"]}}`, true},
		{"saved from the destination", `{"topic":"orders","offset":0,"value":"v","headers":{"Nats-Msg-Id":["2"]}}`, false},
		{"saved from another topic", `{"topic":"old","offset":0,"value":"v","headers":{"Nats-Msg-Id":["3"]}}`, true},
		{"saved with the same id", `{"topic":"old","offset":1,"value":"v","headers":{"Nats-Msg-Id":["3"]}}`, false},
		{"saved with an order", `{"topic":"old","offset":2,"value":"v","headers":{"Nats-Msg-Id":["4"],"Nats-Rollup":["all"]}}`, false},
	} {
		m, err := lines.ParseRecord([]byte(row.line))
		if got := ids.deduplicates([]byte(row.line), &m); err != nil || got != row.want {
			t.Errorf("%s: got %v, %v", row.name, got, err)
		}
	}
}
