package scenario

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// AtomicBatch returns the messages of a batch, of which the last one commits. Each is described as
// "subject[=value] [header:value]...". A header's name lacks "Nats-".
func AtomicBatch(id string, messages ...string) (all []*nats.Msg) {
	for i, text := range messages {
		words := strings.Fields(text)
		subject, value, _ := strings.Cut(words[0], "=")
		m := &nats.Msg{Subject: subject, Data: []byte(value), Header: nats.Header{"Nats-Batch-Id": {id}, "Nats-Batch-Sequence": {strconv.Itoa(i + 1)}}}
		if i == len(messages)-1 {
			m.Header.Set("Nats-Batch-Commit", "1")
		}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, ":")
			m.Header.Set("Nats-"+name, value)
		}
		all = append(all, m)
	}
	return all
}

// SendBatch publishes messages, and describes the answer to the last one: "staged", "error CODE" or "ID: COUNT to SEQ".
func SendBatch(nc *nats.Conn, messages ...*nats.Msg) string {
	last := len(messages) - 1
	for _, m := range messages[:last] {
		if err := nc.PublishMsg(m); err != nil {
			return err.Error()
		}
	}
	answer, err := nc.RequestMsg(messages[last], harness.Patience)
	if err != nil {
		return err.Error()
	}
	if len(answer.Data) == 0 {
		return "staged"
	}
	var ack struct {
		Batch      string
		Count, Seq int
		Error      *nats.APIError
	}
	if err := json.Unmarshal(answer.Data, &ack); err != nil {
		return err.Error()
	}
	if ack.Error != nil {
		return fmt.Sprint("error ", ack.Error.ErrorCode)
	}
	return fmt.Sprintf("%s: %d to %d", ack.Batch, ack.Count, ack.Seq)
}
