package jsapi

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// ParseMirroredStream parses the configuration of another server's stream. It returns the fields that it has left out,
// because they change neither the messages nor their delivery.
func ParseMirroredStream(text []byte, name string) (_ streams.StreamConfig, omitted []string, _ *streams.Fault) {
	text, omitted = omitFields(text, "compression", "consumer_limits", "first_seq", "persist_mode", "placement")
	c, fault := parseStream(text, name)
	return c, omitted, fault
}

// ParseMirroredConsumer works like ParseMirroredStream for a consumer.
func ParseMirroredConsumer(text []byte) (c streams.ConsumerConfig, omitted []string, _ *streams.Fault) {
	text, omitted = omitFields(text, "sample_freq")
	fault := parseConfig(text, &c, consumerHints)
	return c, omitted, fault
}

func omitFields(text []byte, names ...string) (_ []byte, omitted []string) {
	var fields map[string]json.RawMessage
	if json.Unmarshal(text, &fields) != nil {
		return text, nil // the parser reports it
	}
	for _, name := range names {
		if value, ok := fields[name]; ok && !asksNothing(value) {
			omitted = append(omitted, name)
			delete(fields, name)
		}
	}
	text, _ = json.Marshal(fields) // it was valid JSON
	return text, omitted
}
