package group

import (
	"cmp"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// KafkaSettings apply to Kafka members, whose clients cannot choose them. 0 stands for the default.
type KafkaSettings struct {
	Session   time.Duration `json:"session,omitempty"`   // how long a member stays without a heartbeat
	Heartbeat time.Duration `json:"heartbeat,omitempty"` // the pause between two heartbeats
}

// The keys of KafkaSettings, and the value that removes one.
const (
	SessionSetting   = "session_timeout"
	HeartbeatSetting = "heartbeat_interval"
	DefaultValue     = "default"
)

// The defaults of KafkaSettings. A moved partition waits for a heartbeat of its old owner and one of the next.
const (
	KafkaSession   = 45 * time.Second
	KafkaHeartbeat = time.Second
)

// InEffect returns the settings with their defaults.
func (k KafkaSettings) InEffect() KafkaSettings {
	return KafkaSettings{cmp.Or(k.Session, KafkaSession), cmp.Or(k.Heartbeat, KafkaHeartbeat)}
}

func parseOptional(value string, least, most time.Duration) (_ time.Duration, valid bool) {
	if value == DefaultValue {
		return 0, true
	}
	d, err := address.ParseDuration(value)
	return d, err == nil && d >= least && d <= most
}

func (k KafkaSettings) check(admitsKafka bool) *errcode.Error {
	switch all := k.InEffect(); {
	case k != KafkaSettings{} && !admitsKafka:
		return errcode.New(errcode.BadSetting, SessionSetting+" and "+HeartbeatSetting+" need share=partitions or ack=explicit", "leave them out")
	case all.Session <= all.Heartbeat:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the session timeout of %v is not above the heartbeat interval of %v", all.Session, all.Heartbeat),
			"allow at least three heartbeats in a session")
	}
	return nil
}

// addTexts leaves defaults out.
func (k KafkaSettings) addTexts(to map[string]string) {
	if k.Session != 0 {
		to[SessionSetting] = address.FormatDuration(k.Session)
	}
	if k.Heartbeat != 0 {
		to[HeartbeatSetting] = address.FormatDuration(k.Heartbeat)
	}
}
