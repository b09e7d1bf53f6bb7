package entry

import (
	"encoding/json"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Consumer has the fields of a JetStream consumer that concern its group. Package streams stores them in the metadata.
type Consumer struct {
	Skip   group.Range     `json:"skip"`
	Ends   []record.Offset `json:"ends"`
	Config struct {
		DeliverSubject string    `json:"deliver_subject"`
		AckPolicy      string    `json:"ack_policy"`
		PauseUntil     time.Time `json:"pause_until"`
	} `json:"config"`
}

// ParseConsumer decodes what package streams has stored.
func ParseConsumer(text []byte) (c Consumer) {
	_ = json.Unmarshal(text, &c)
	return c
}
