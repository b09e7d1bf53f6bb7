package answer

// TopicGroups is the answer to TOPIC GROUPS.
type TopicGroups struct {
	Groups []TopicGroup `json:"groups"`
	More   int          `json:"more,omitempty"` // groups that are left out
}

// TopicGroup describes how a group reads one topic.
type TopicGroup struct {
	Name              string  `json:"name"`
	Members           int     `json:"members"` // that own a partition of the topic, or share its records
	Lag               int64   `json:"lag"`
	LagSeconds        float64 `json:"lag_seconds"`                  // may be Unknown
	UnknownPartitions int     `json:"unknown_partitions,omitempty"` // whose lag is missing in Lag
	IsEstimate        bool    `json:"estimate,omitempty"`           // Lag may include records that compaction has removed
}
