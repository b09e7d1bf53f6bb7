package setting

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// MirroredKeys are the settings that a mirror takes from its source.
func MirroredKeys() []string {
	return []string{"cleanup", "compact.lag", "compact.lag.max", "compact.tombstones", "duplicate.window", "message.bytes",
		"retention.bytes", "retention.time", "subjects", "timestamps"}
}

// Follow takes the MirroredKeys from the settings of a source. It also takes the limits of segments, except for a tiered
// topic, whose uploads depend on them.
func (t *Topic) Follow(source Topic) {
	source.Sync = t.Sync
	source.SyncEvery = t.SyncEvery
	source.Replicas = t.Replicas
	source.MinInSync = t.MinInSync
	source.Tier = t.Tier
	source.UsesCompaction = source.UsesCompaction || t.UsesCompaction
	if t.Tier.IsOn {
		source.SegmentBytes = t.SegmentBytes
		source.SegmentTime = t.SegmentTime
	}
	*t = source
}

// HasSameMirrored reports whether two topics agree in all MirroredKeys.
func (t *Topic) HasSameMirrored(other *Topic) bool {
	own, others := t.Text(), other.Text()
	return !slices.ContainsFunc(MirroredKeys(), func(key string) bool { return own[key] != others[key] })
}

// ReadOnly says why clients cannot write to a topic. With the zero value, they can.
type ReadOnly struct {
	// Mirror names the mirror whose read-only copy the topic is.
	Mirror string
	// IsFenced is set if the topic is no copy, and has Mirror only because a switchover has fenced the cluster. Open
	// transactions may still write to it.
	IsFenced bool
	// IsMigrating is set if the mirror has the option kafka or nats, so that a promotion is its normal end.
	IsMigrating bool
	// IsKept is set for a standby's copy of a topic that the primary no longer has. Such a copy records no subjects, and no
	// pattern selects it.
	IsKept bool
}

// CheckWritable refuses a change to the records of a mirror's copy, or of a fenced cluster.
func (r ReadOnly) CheckWritable(name string) *errcode.Error {
	switch {
	case r.Mirror == "":
		return nil
	case r.IsFenced:
		return ErrFenced("topic "+name+" is read-only", r.Mirror)
	case r.IsKept:
		return errcode.New(errcode.TopicMirrored,
			fmt.Sprintf("topic %s was deleted or lost in a failover, and mirror %s keeps a read-only copy", name, r.Mirror),
			"create the topic again in the primary cluster, or delete the copy with trunkline topic rm")
	}
	hint := "use the cluster that is the source of the mirror"
	if r.IsMigrating {
		hint = "use the source, or stop its clients and run trunkline mirror promote " + errcode.Quote(r.Mirror)
	}
	return errcode.New(errcode.TopicMirrored, fmt.Sprintf("topic %s is read-only, because mirror %s copies it", name, r.Mirror), hint)
}

// ErrFenced returns the refusal of a change in a cluster that a switchover has fenced.
func ErrFenced(refusal, mirror string) *errcode.Error {
	return errcode.New(errcode.TopicMirrored, refusal+", because a switchover has fenced this cluster",
		"use the cluster that is the primary now, which is the source of mirror "+mirror)
}

// ErrFollows returns the refusal of a change to a group or user that a standby has copied.
func ErrFollows(subject, mirror string) *errcode.Error {
	return errcode.New(errcode.TopicMirrored, fmt.Sprintf("%s is read-only, because mirror %s copies it", subject, mirror),
		"use the primary cluster, or choose another name")
}
