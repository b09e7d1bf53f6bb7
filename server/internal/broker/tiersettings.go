package broker

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// tierFeature is the name of the feature in refusals below Level7.
const tierFeature = "tiered storage"

const (
	tieredSegmentBytesMax = 256 << 20
	// A segment of a tiered topic takes at most this part of its disk, because only closed ones can leave it.
	tieredSegmentsPerDisk = 64
)

// IsAttached reports whether the topic is only read from the bucket.
func (t *Topic) IsAttached() bool { return t.Meta.Tier.Attached }

// tierSettings returns nil unless the topic is tiered.
func tierSettings(t *Topic) *tier.Settings {
	id := t.Meta.Tier
	if id.ID == "" {
		return nil
	}
	local := localRule(t.Set.Tier)
	if t.Set.Tier.LocalTime == 0 || t.Set.Tier.LocalBytes == 0 {
		local.Time = time.Nanosecond
	}
	set := &tier.Settings{
		Identity:  tier.Identity{ID: id.ID, Owner: id.Owner, IsAttached: id.Attached, IsCopy: id.Attached && t.Meta.IsMerging()},
		Retention: logdir.Retention{Time: t.Set.StoreAge(), Bytes: t.Set.RetentionBytes},
		Local:     local,
		IsClosed:  t.Meta.Closed,
	}
	if t.Meta.RetentionPaused || t.Set.Mirror != "" {
		set.Retention = logdir.Retention{Bytes: -1}
	}
	if t.Meta.Closed && t.Meta.OriginTier != "" { // a takeover needs the local end of a restored log
		set.Local = logdir.Retention{Bytes: -1}
	}
	return set
}

// localRule has the local limits above 0. A limit of 0 would make each object as small as a segment can be.
func localRule(s setting.Tier) logdir.Retention {
	rule := logdir.Retention{Time: max(s.LocalTime, 0), Bytes: -1}
	if s.LocalBytes > 0 {
		rule.Bytes = s.LocalBytes
	}
	return rule
}

// tieredLogSettings leaves retention to package tier, and keeps the segments small enough for it.
func tieredLogSettings(t *Topic, s logdir.Settings) logdir.Settings {
	s = s.Bounded()
	s.Retention = nil
	s.SegmentBytes, s.SegmentTime = localRule(t.Set.Tier).Segment(min(s.SegmentBytes, tieredSegmentBytesMax), s.SegmentTime)
	if t.diskBytes > 0 {
		s.SegmentBytes = min(s.SegmentBytes, max(t.diskBytes/tieredSegmentsPerDisk, setting.SegmentBytesMin))
	}
	return s
}

// canTier reports whether a store has segment files on a disk, and can restart a log at any offset.
func canTier(d storage.Description) bool { return d.Replicated && !d.Streams && !d.Pinned }

// checkTierable refuses a topic whose records can leave the middle of its logs.
func checkTierable(name string, stream json.RawMessage) *errcode.Error {
	s := setting.ParseStream(stream)
	kind := kindWithoutTransactions(name, &s)
	switch {
	case isInternal(name):
		kind = "an internal topic"
	case s.Config.Schedules:
		kind = "a stream with schedules"
	case len(stream) > 0 && strings.HasPrefix(name, "KV_"):
		kind = "a key-value store"
	case kind == "" && s.Exact != "":
		kind = "a stream with limits or deleted messages"
	case kind == "":
		return nil
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("%s cannot be both tiered and %s", name, kind),
		"tiering works only for a topic, or for a plain stream that has never had a limit such as max_age; to limit such a "+
			"stream, set retention.time or retention.bytes with TOPIC ALTER")
}

// checkAlteration refuses the changes that the present Tier of a topic excludes.
func (tg *Tiering) checkAlteration(t *Topic, next *setting.Topic, a *Alteration) *errcode.Error {
	turnsOff := t.Set.Tier.IsOn && !next.Tier.IsOn
	switch {
	case a.needsAttached && !t.IsAttached(), a.tier.ID != "" && a.tier.ID != t.Meta.Tier.ID && a.tier.ID != t.Meta.OriginTier:
		return errOvertaken
	case a.needsClosed && (!t.Meta.Closed || t.IsAttached()):
		return errOvertaken
	case a.needsAttached:
	case t.IsAttached() && (turnsOff || a.transactions || a.Partitions > t.Meta.Partitions):
		return commitlog.ErrAttached(t.Meta.Name)
	case t.Meta.Closed && (turnsOff || a.Partitions > t.Meta.Partitions):
		return commitlog.ErrReleased(t.Meta.Name)
	case turnsOff && !a.AcceptDelete && !next.KafkaAcceptsDelete():
		return errcode.New(errcode.BadSetting, fmt.Sprintf("tier=off deletes all records of %s that are only in object storage", t.Meta.Name),
			"add accept_delete=true, or with Kafka tools remote.log.delete.on.disable=true")
	case next.Tier.IsOn && !t.Set.Tier.IsOn:
		return tg.checkStore()
	}
	return nil
}
