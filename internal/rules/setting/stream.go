package setting

import (
	"encoding/json"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Exactness says whether records can leave the middle of a stream's log. It never goes back.
type Exactness string

// Without one of these, only the start of the log is deleted, some time after a limit was exceeded.
const (
	ExactStarting Exactness = "starting" // replicas may not have stored their removals yet
	Exact         Exactness = "on"
)

// Stream has the parts of a stream's stored configuration that its partitions apply.
type Stream struct {
	Created time.Time `json:"created"` // zero for a topic that JetStream's API has only updated
	Exact   Exactness `json:"exact"`
	// ByDeletion is set if only deletions have made the stream exact, and it has had no new limit since then.
	ByDeletion bool `json:"by_deletion"`
	// Owner refers to the user whose rights apply to the stream's sources, transform and republishing.
	Owner  string `json:"owner"`
	Config struct {
		Retention     string        `json:"retention"`
		Discard       string        `json:"discard"`
		Storage       string        `json:"storage"`
		MaxMsgs       int64         `json:"max_msgs"`
		MaxBytes      int64         `json:"max_bytes"`
		PerSubject    int64         `json:"max_msgs_per_subject"`
		MaxAge        time.Duration `json:"max_age"`
		MarkerTTL     time.Duration `json:"subject_delete_marker_ttl"`
		DiscardNewPer bool          `json:"discard_new_per_subject"`
		Rollups       bool          `json:"allow_rollup_hdrs"`
		TTLs          bool          `json:"allow_msg_ttl"`
		Atomic        bool          `json:"allow_atomic"`
		Schedules     bool          `json:"allow_msg_schedules"`
		DenyPurge     bool          `json:"deny_purge"` // also set in a sealed stream
		Sealed        bool          `json:"sealed"`
		Transform     Transform     `json:"subject_transform"`
		Republish     Republish     `json:"republish"`
		Sources       presence      `json:"sources"`
		StreamOptions
	} `json:"config"`
}

// StreamOptions are the parts of a stream's configuration that remove no messages.
type StreamOptions struct {
	MaxMsgSize     int64          `json:"max_msg_size"`
	Compression    string         `json:"compression"`
	NoAck          bool           `json:"no_ack"`
	ConsumerLimits ConsumerLimits `json:"consumer_limits"`
}

// ConsumerLimits are the defaults for a stream's consumers. Positive values are also their upper limits.
type ConsumerLimits struct {
	Inactive      int64 `json:"inactive_threshold,omitempty"` // ns
	MaxAckPending int   `json:"max_ack_pending,omitempty"`
}

// PersistAsync is the persist_mode of a stream that is created with sync=interval.
const PersistAsync = "async"

// MessageLimit returns the message.bytes that applies on a server with this default for new topics. A stream without
// max_msg_size stores the built-in default, and follows a higher default of the server.
func (t *Topic) MessageLimit(serverDefault int) int {
	c := &t.Stream.Config
	isStream := c.Retention != ""
	if isStream && c.MaxMsgSize <= 0 && t.MessageBytes == Defaults().MessageBytes {
		return max(t.MessageBytes, serverDefault)
	}
	return t.MessageBytes
}

// Transform renames the subjects that match Source.
type Transform struct {
	Source      string `json:"src"`
	Destination string `json:"dest"`
}

// Republish publishes the stored messages whose subjects match Source again. It is off while Destination is empty.
type Republish struct {
	Source      string `json:"src,omitempty"`
	Destination string `json:"dest"`
	HeadersOnly bool   `json:"headers_only,omitempty"`
}

// ParseStream returns the zero value for a topic that JetStream's API has not created.
func ParseStream(stored json.RawMessage) (s Stream) {
	if len(stored) > 0 {
		_ = json.Unmarshal(stored, &s) // the server has written it
	}
	return s
}

// IsExact reports whether records can leave the middle of the log.
func (t *Topic) IsExact() bool { return t.Stream.Exact != "" }

// HasLimits reports whether the stream removes or refuses single messages by itself.
func (s *Stream) HasLimits() bool {
	c := &s.Config
	hasRetention := s.Exact != "" && !s.ByDeletion && (c.MaxAge > 0 || c.MaxBytes > 0)
	return hasRetention || c.MaxMsgs > 0 || c.PerSubject > 0 || c.Rollups || c.TTLs || c.Sealed
}

// MaxAge returns RetentionTime, or the age of a stream that is below its minimum.
func (t *Topic) MaxAge() time.Duration {
	if age := t.Stream.Config.MaxAge; age > 0 && t.RetentionTime == RetentionTimeMin {
		return min(age, RetentionTimeMin)
	}
	return t.RetentionTime
}

// StoreAge returns the age at which a store deletes the records of a topic. Some messages of a stream may stay longer.
// With schedules, only the leader removes messages, because it must report the waiting ones.
func (t *Topic) StoreAge() time.Duration {
	if c := &t.Stream.Config; c.TTLs || c.Schedules || c.Sealed {
		return 0
	}
	return t.RetentionTime
}

// CheckPartitions returns an error if the stream cannot have so many partitions.
func (s *Stream) CheckPartitions(n int32) *errcode.Error {
	if n > 1 && s.Config.Schedules {
		return errcode.New(errcode.BadSetting, "a stream with schedules has only one partition", "leave the partitions at 1")
	}
	if c := &s.Config; n > 1 && (c.PerSubject > 0 || c.Rollups) {
		return errcode.New(errcode.BadSetting, "a stream with max_msgs_per_subject or rollups has only one partition", "leave the partitions at 1")
	}
	if n > 1 && (s.HasSources() || s.Config.Republish.Destination != "") {
		return errcode.New(errcode.BadSetting, "a stream with sources or republish has only one partition", "leave the partitions at 1")
	}
	return nil
}

// CheckStreamChange refuses a change of a stream's topic that would remove or return messages against its configuration.
func (t *Topic) CheckStreamChange(before *Topic, grows bool) *errcode.Error {
	switch s := &t.Stream; {
	case before.IsExact() && !t.IsExact(): // it was read before the stream became exact
		return errcode.New(errcode.MetadataUnavailable, "another broker changes the stream at the same time", "try again")
	case grows && t.IsExact() && s.Config.MaxMsgs > 0:
		return errcode.New(errcode.BadSetting, "max_msgs is divided among the partitions, so more of them would remove messages",
			"remove max_msgs, add the partitions, then set a limit whose share is enough for each")
	case before.Stream.Config.Sealed && !before.Restoring && (t.RetentionTime != before.RetentionTime || t.RetentionBytes != before.RetentionBytes):
		return errcode.New(errcode.StreamSealed, "the stream is sealed, so limits do not apply to it", "trim or delete the topic to free its space")
	}
	return nil
}
