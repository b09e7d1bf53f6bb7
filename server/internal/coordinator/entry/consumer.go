package entry

import (
	"encoding/json"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Consumer has the fields of a JetStream consumer that concern its group. Package streams stores them in the metadata.
type Consumer struct {
	Owner  string          `json:"owner"`
	Skip   group.Range     `json:"skip"`
	Ends   []record.Offset `json:"ends"`
	Config struct {
		DeliverSubject string    `json:"deliver_subject"`
		AckPolicy      string    `json:"ack_policy"`
		PauseUntil     time.Time `json:"pause_until"`
		Durable        string    `json:"durable_name"`
		MemoryStorage  bool      `json:"mem_storage"`
	} `json:"config"`
}

// ParseConsumer decodes what package streams has stored.
func ParseConsumer(text []byte) (c Consumer) {
	_ = json.Unmarshal(text, &c)
	return c
}

// IsVolatile reports whether the consumer ends with the term of its coordinator.
func (c Consumer) IsVolatile() bool { return c.Config.MemoryStorage && c.Config.Durable == "" }
