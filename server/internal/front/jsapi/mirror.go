package jsapi

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// mirrorRequest is the field with which a mirror asks STREAM.LIST, CONSUMER.LIST and STREAM.MSG.GET for more than
// JetStream reports. The additions have the key "trunkline".
type mirrorRequest struct {
	IsMirror bool `json:"trunkline_mirror"`
}

// isFromMirror leaves a malformed request to its handler.
func (c call) isFromMirror() bool {
	var ask mirrorRequest
	return c.parse(&ask) == nil && ask.IsMirror
}

// listedStream is an entry of STREAM.LIST.
type listedStream struct {
	streams.StreamInfo
	Details *streams.SourceDetails `json:"trunkline,omitempty"`
}

// messageDetails lets a mirror find out whether its copy of a message equals the stored record.
type messageDetails struct {
	FieldsSum uint32 `json:"fields_sum"`
}

// ParseMirroredStream parses the configuration of another server's stream. It returns the fields that it has left out,
// because they change neither the messages nor their delivery.
func ParseMirroredStream(text []byte, name string) (_ streams.StreamConfig, omitted []string, _ *streams.Fault) {
	text, omitted = omitFields(text, "placement")
	c, fault := parseStream(text, name)
	if c.FirstSeq > 1 {
		c.FirstSeq = 0
		omitted = append(omitted, "first_seq")
	}
	return c, omitted, fault
}

// ParseMirroredConsumer works like ParseMirroredStream for a consumer.
func ParseMirroredConsumer(text []byte) (c streams.ConsumerConfig, omitted []string, _ *streams.Fault) {
	fault := parseConfig(text, &c, consumerHints)
	if c.Samples() {
		c.SampleFreq = ""
		omitted = append(omitted, "sample_freq")
	}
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
