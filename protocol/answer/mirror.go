package answer

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Mirrors is the answer to MIRROR LIST.
type Mirrors struct {
	Mirrors []Mirror `json:"mirrors"`
}

// The states of a Mirror and of a MirrorTopic.
const (
	MirrorStarting = "starting" // the source has not been examined yet
	MirrorCopying  = "copying"
	MirrorSynced   = "synced"  // the copy has all records that the source had at the last check
	MirrorWaiting  = "waiting" // Error has the cause, and the mirror retries
	MirrorStopped  = "stopped" // the source topic no longer continues the copy
	MirrorRefused  = "refused" // the topic has no copy, or no topic of the mirror has one
	MirrorPromoted = "promoted"
	MirrorIdle     = "idle" // the cluster is the primary of the mirror's source; only a Mirror has this state
)

// Mirror is the answer to MIRROR INFO. Its numbers count offsets, and leave out promoted and refused topics.
type Mirror struct {
	Name     string  `json:"name"`
	Protocol string  `json:"protocol,omitempty"` // "kafka", "nats" or "trunkline"; empty: no running broker has its configuration
	Source   string  `json:"source,omitempty"`   // addresses without credentials
	State    string  `json:"state"`
	Error    string  `json:"error,omitempty"`
	Broker   int32   `json:"broker"` // that has last run it
	Copied   int64   `json:"copied"` // offsets that both the source and the copy have
	Lag      int64   `json:"lag"`    // at the last check; -1: unknown
	Rate     float64 `json:"rate"`   // offsets per second
	// RemainingSeconds estimates when the lag reaches 0. It is -1 if the lag is unknown or does not shrink.
	RemainingSeconds int64 `json:"remaining_seconds"`
	// CheckedSeconds is the time since the last check of the source began; -1: there was no check.
	CheckedSeconds float64       `json:"checked_seconds"`
	Groups         int           `json:"groups"` // consumer groups or durable consumers that follow the source
	Warnings       []string      `json:"warnings,omitempty"`
	Notes          []string      `json:"notes,omitempty"` // what the mirror leaves out, apart from the notes of its topics
	Topics         []MirrorTopic `json:"topics"`
	Standby        *Standby      `json:"standby,omitempty"` // only for a mirror with the option trunkline
	// IsSourceTrunkline is set if a mirror with the option kafka or nats has found that its source is a Trunkline.
	IsSourceTrunkline bool `json:"source_is_trunkline,omitempty"`
}

// Keeps reports whether a topic of the mirror is a kept copy.
func (m *Mirror) Keeps(topic string) bool {
	return slices.ContainsFunc(m.Topics, func(t MirrorTopic) bool { return t.Name == topic && t.IsKept })
}

// Standby describes the roles of two Trunkline clusters, as the mirror of one cluster sees them.
type Standby struct {
	Cluster string `json:"cluster"` // the id of the cluster that answers
	// Role is "standby", "promoting", "primary", "fenced" or "rejoining". It is empty until the roles are decided.
	Role string `json:"role,omitempty"`
	Term int64  `json:"term"` // grows with each switchover, abandoned switchover and promotion
	// Peer is the id of the source. PeerRole and PeerTerm are from the last check.
	Peer      string `json:"peer,omitempty"`
	PeerRole  string `json:"peer_role,omitempty"`
	PeerTerm  int64  `json:"peer_term,omitempty"`
	IsPartial bool   `json:"partial,omitempty"` // the mirror selects topics or groups
	// Stopped says why the mirror does not follow its source until MIRROR RESUME.
	Stopped string `json:"stopped,omitempty"`
	// IsConfirmed is set if the last check has asked all leaders and coordinators of the source.
	IsConfirmed bool `json:"confirmed,omitempty"`
	// Fence is the term of the source's fence, if the whole source had confirmed it before the last check.
	Fence int64 `json:"fence,omitempty"`
	// A switchover waits for Pending. Obstacles need an operator.
	Pending   []string `json:"pending,omitempty"`
	Obstacles []string `json:"obstacles,omitempty"`
	// Forcible repeats the entries of Pending and Obstacles that a forced switchover accepts.
	Forcible []string `json:"forcible,omitempty"`
	// Kept names the copies of topics that the source does not have. A switchover leaves them read-only.
	Kept        []string     `json:"kept,omitempty"`
	Differences []Difference `json:"differences,omitempty"`
}

// Unforcible returns the reasons that are not in Forcible.
func (s *Standby) Unforcible(reasons []string) []string {
	return slices.DeleteFunc(slices.Clone(reasons), func(reason string) bool { return slices.Contains(s.Forcible, reason) })
}

// Difference describes a topic of a former primary that does not continue at the new primary.
type Difference struct {
	Topic      string                `json:"topic"`
	Partitions []PartitionDifference `json:"partitions"`
	// Save is the command that prints the records which may exist only in this cluster. Its -s is left out.
	Save string `json:"save,omitempty"`
}

// PartitionDifference describes one partition of a Difference.
type PartitionDifference struct {
	Partition int32 `json:"partition"`
	// The offsets [From, To) may have records that exist only in this cluster.
	From record.Offset `json:"from"`
	To   record.Offset `json:"to"`
	// Cause is empty if those records are the only difference.
	Cause string `json:"cause,omitempty"`
}

// MirrorTopic is a topic or stream that a mirror selects or has copied.
type MirrorTopic struct {
	Name       string `json:"name"`
	State      string `json:"state"`
	Error      string `json:"error,omitempty"`
	Partitions int32  `json:"partitions"`
	Copied     int64  `json:"copied"`
	Lag        int64  `json:"lag"`             // -1: unknown
	Lost       int64  `json:"lost,omitempty"`  // offsets that the source deleted before they were copied
	Grown      int64  `json:"grown,omitempty"` // offsets that the source has, and that a promoted copy lacks
	// IsKept is set for the stopped copy of a topic that the primary no longer has. It is promoted only by its name.
	IsKept bool `json:"kept,omitempty"`
	// Pending is what a promotion would wait for; empty: nothing.
	Pending string `json:"pending,omitempty"`
	// Warnings need an operator, whereas Notes only describe how the copy differs from the source.
	Warnings []string `json:"warnings,omitempty"`
	Notes    []string `json:"notes,omitempty"`
	// Ends and SourceEnds are by partition. The Ends of a promoted topic are those at its promotion.
	Ends       []record.Offset `json:"ends,omitempty"`
	SourceEnds []record.Offset `json:"source_ends,omitempty"`
}

// Promotion is the answer to MIRROR PROMOTE. The client repeats the request until Waiting is empty.
type Promotion struct {
	Mirror   string   `json:"mirror"`
	Promoted []string `json:"promoted"`          // the selected topics that are writable, also since an earlier request
	Waiting  []string `json:"waiting,omitempty"` // reasons
	Warnings []string `json:"warnings,omitempty"`
}
