package answer

import "github.com/trunkline-mq/trunkline/protocol/partition"

// ReplicaMoves describes the moves of replicas that are pending, or would be after a dry run.
type ReplicaMoves struct {
	DryRun bool `json:"dry_run"`
	// Balance is "on", "off" if the configuration says so, or "paused" after MOVE or CANCEL.
	Balance    string        `json:"balance"`
	Rate       int64         `json:"rate"`    // bytes per second for each broker; 0: no limit
	Count      int           `json:"count"`   // of all moves
	Bytes      int64         `json:"bytes"`   // that they copy
	Copied     int64         `json:"copied"`  // so far
	Seconds    int64         `json:"seconds"` // estimate for the rest
	Moves      []ReplicaMove `json:"moves"`   // at most 1000
	StuckCount int           `json:"stuck_count"`
	Stuck      []Obstacle    `json:"stuck"` // at most 1000 partitions that should move and cannot
}

// ReplicaMove is the move of one partition.
type ReplicaMove struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition"`
	From      []int32      `json:"from"`
	To        []int32      `json:"to"` // the first is to lead
	Bytes     int64        `json:"bytes"`
	Copied    int64        `json:"copied"`
	State     string       `json:"state"`            // planned, queued, copying, switching, deleting or stalled
	Reason    string       `json:"reason,omitempty"` // why it is stalled
}

// The states of a move.
const (
	MovePlanned   = "planned"
	MoveQueued    = "queued"
	MoveCopying   = "copying"
	MoveSwitching = "switching"
	MoveDeleting  = "deleting"
	MoveStalled   = "stalled"
)

// Obstacle is a partition that prevents something.
type Obstacle struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition"`
	Reason    string       `json:"reason"`
}

// RestartCheck says whether a broker may stop now.
type RestartCheck struct {
	Broker int32  `json:"broker"`
	Safe   bool   `json:"safe"`
	Reason string `json:"reason,omitempty"` // why not
	// Warning names a side effect of the check.
	Warning string `json:"warning,omitempty"`
	// Lasting means that waiting does not help, because a partition has no spare replica, or the cluster no spare voter.
	Lasting    bool       `json:"lasting,omitempty"`
	Count      int        `json:"count"`      // of the partitions that would refuse publishes
	Partitions []Obstacle `json:"partitions"` // at most 1000
}
