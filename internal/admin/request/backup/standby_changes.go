package backup

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The parts of the state that BACKUP CHANGES can include. It always includes the Cluster.
const (
	PartTopics = "topics"
	PartLogs   = "logs" // needs PartTopics
	PartGroups = "groups"
	PartUsers  = "users"
)

// Changes is the result of BACKUP CHANGES. It has what differs from the earlier results on the same connection. The
// groups are read first, so their positions are within the logs.
type Changes struct {
	Number  int64   `json:"number"`         // the next request repeats it
	IsFull  bool    `json:"full,omitempty"` // the earlier results do not count
	Cluster Cluster `json:"cluster"`
	// IsConfirmed is set if the state includes everything that was acknowledged before the request, apart from its errors.
	IsConfirmed bool `json:"confirmed,omitempty"`
	// Fence is the term of a fence that all brokers, coordinators and leaders have confirmed. The state is then final.
	Fence        int64  `json:"fence,omitempty"`
	FencePending string `json:"fence_pending,omitempty"` // why a stored fence is not confirmed yet

	Topics      []ChangedTopic `json:"topics,omitempty"`
	GoneTopics  []string       `json:"gone_topics,omitempty"` // ids
	Logs        []ChangedLog   `json:"logs,omitempty"`
	Groups      []ChangedGroup `json:"groups,omitempty"`
	GoneGroups  []string       `json:"gone_groups,omitempty"`  // names
	GroupsError string         `json:"groups_error,omitempty"` // why some groups may be missing or outdated
	Risks       []Risk         `json:"risks,omitempty"`        // every result with groups has all risks
	// Users has all users if any has changed, and is otherwise null.
	Users []json.RawMessage `json:"users"`
}

// Risk is something that would cause an outage or a loss in a switchover.
type Risk struct {
	What string `json:"what"`
	// IsTransaction is set if a fence would wait for it.
	IsTransaction bool `json:"transaction,omitempty"`
	// MayEnd is set while waiting is likely to remove it.
	MayEnd bool `json:"may_end,omitempty"`
}

// Following describes how well a standby follows its source.
type Following struct {
	Source     string `json:"source"`                // cluster id
	NeedsAdmin bool   `json:"needs_admin,omitempty"` // something is not copied until an administrator acts
	// Lags has the topics that are not synced, each with its lag or -1. It needs PartLogs.
	Lags map[string]int64 `json:"lags,omitempty"`
}

// Cluster describes the cluster that answers.
type Cluster struct {
	ID         string           `json:"id"`
	Generation int64            `json:"generation,omitempty"` // counts the recoveries of its metadata
	Brokers    []string         `json:"brokers,omitempty"`    // their addresses; a single server has none
	Links      switchover.Links `json:"links,omitempty"`
	// IsUndecided is set if a mirror with the option trunkline has no link yet.
	IsUndecided bool  `json:"undecided,omitempty"`
	HasTopics   bool  `json:"has_topics,omitempty"`
	HasUsers    bool  `json:"has_users,omitempty"`
	NowMilli    int64 `json:"now"`
	// TracksTopics is set if all brokers record the deletions of topics.
	TracksTopics bool `json:"tracks_topics,omitempty"`
	// Following has an entry for each source of which the cluster is a standby.
	Following []Following `json:"following,omitempty"`
}

// ChangedTopic is a topic whose logs are described separately.
type ChangedTopic struct {
	Topic
	Error       string `json:"error,omitempty"`     // with it, only the name and the id are set
	IsRestoring bool   `json:"restoring,omitempty"` // its logs are not described, and neither are those of an attached topic
	WasRestored bool   `json:"restored,omitempty"`
	Copy        Copy   `json:"copy,omitzero"`
}

// Copy describes a topic that a mirror has created or adopted.
type Copy struct {
	Mirror     string `json:"mirror"`
	Cluster    string `json:"cluster,omitempty"` // the source's id, if the mirror has the option trunkline
	IsReadOnly bool   `json:"read_only,omitempty"`
	IsKept     bool   `json:"kept,omitempty"` // its source was deleted
	// Handover is set after the promotion of a copy that has continued its source until then.
	Handover *Handover `json:"handover,omitempty"`
}

// Handover is the last moment at which a promoted copy certainly had the same records as its source. Its slices are by
// partition.
type Handover struct {
	Source       string          `json:"source"`           // the id of the source topic
	Starts       []record.Offset `json:"starts,omitempty"` // versions before 0.7.0 leave them out
	Ends         []record.Offset `json:"ends"`
	Epochs       []int32         `json:"epochs"` // see Log.Epoch
	SourceEpochs []int32         `json:"source_epochs"`
	Milli        int64           `json:"ms"`
	// Settings is a digest of the source's settings when they were last copied. Versions before 0.8.0 leave it out.
	Settings string `json:"settings,omitempty"`
}

// ChangedLog is a log with the fields that BACKUP LOG sets.
type ChangedLog struct {
	TopicID   string       `json:"id"`
	Partition partition.ID `json:"partition"`
	Error     string       `json:"error,omitempty"` // with it, the following fields are not set
	Log
	Stable      record.Offset      `json:"stable"` // an open transaction withholds the offsets from here to End
	Bytes       int64              `json:"bytes,omitempty"`
	Truncations answer.Truncations `json:"truncations,omitempty"`
	// HasLostStart is the same as in CleanedLog.
	HasLostStart bool `json:"lost_start,omitempty"`
}

// ChangedGroup is a group with its identity, which its copies share.
type ChangedGroup struct {
	Group
	ID     string `json:"id"`
	Mirror string `json:"mirror,omitempty"` // that has last copied it
}

// Deletion is the result of BACKUP DELETED. If it has neither Exists nor IsRecorded, the cluster knows nothing of the
// topic, group or user.
type Deletion struct {
	Exists     bool `json:"exists,omitempty"`
	IsRecorded bool `json:"recorded,omitempty"`
	// ForgottenMilli is the time of the newest deletion whose record was dropped to make room, or 0.
	ForgottenMilli int64 `json:"forgotten,omitempty"`
}

// The kinds of deletions that a cluster records.
const (
	DeletedGroup = "group"
	DeletedUser  = "user"
	DeletedTopic = "topic"
)
