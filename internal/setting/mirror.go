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

// CheckWritable refuses a change to the records of a mirror's copy, or of a fenced cluster.
func (t *Topic) CheckWritable(name string) *errcode.Error {
	switch {
	case t.Mirror == "":
		return nil
	case t.IsFenced:
		return ErrFenced("topic "+name+" is read-only", t.Mirror)
	}
	return ErrMirrored(name, t.Mirror)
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

// ErrMirrored returns the refusal of a change to a mirror's copy.
func ErrMirrored(topic, mirror string) *errcode.Error {
	return errcode.New(errcode.TopicMirrored, fmt.Sprintf("topic %s is read-only, because mirror %s copies it", topic, mirror),
		"use the source, or run trunkline mirror promote "+mirror+"; between two Trunkline clusters, use mirror switchover instead")
}
