package tiercatalog

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

const (
	tieredSegmentBytesMax = 256 << 20
	// A segment of a tiered topic takes at most this part of its disk, because only closed ones can leave it.
	tieredSegmentsPerDisk = 64
)

// SettingsOf returns nil unless the topic is tiered.
func SettingsOf(meta *catalog.Topic, topic *setting.Topic) *tier.Settings {
	id := meta.Tier
	if id.ID == "" {
		return nil
	}
	local := localRule(topic.Tier)
	if topic.Tier.LocalTime == 0 || topic.Tier.LocalBytes == 0 {
		local.Time = time.Nanosecond
	}
	set := &tier.Settings{
		Identity:  tier.Identity{ID: id.ID, Owner: id.Owner, IsAttached: id.Attached, IsCopy: id.Attached && meta.IsMerging()},
		Retention: logdir.Retention{Time: topic.StoreAge(), Bytes: topic.RetentionBytes},
		Local:     local,
		IsClosed:  meta.Closed,
	}
	if meta.RetentionPaused || topic.Mirror != "" {
		set.Retention = logdir.Retention{Bytes: -1}
	}
	if meta.Closed && meta.OriginTier != "" { // a takeover needs the local end of a restored log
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

// LogSettings leaves retention to package tier, and keeps the segments small enough for it.
func LogSettings(local setting.Tier, diskBytes int64, s logdir.Settings) logdir.Settings {
	s = s.Bounded()
	s.Retention = nil
	s.SegmentBytes, s.SegmentTime = localRule(local).Segment(min(s.SegmentBytes, tieredSegmentBytesMax), s.SegmentTime)
	if diskBytes > 0 {
		s.SegmentBytes = min(s.SegmentBytes, max(diskBytes/tieredSegmentsPerDisk, setting.SegmentBytesMin))
	}
	return s
}

// CanTier reports whether a store has segment files on a disk, and can restart a log at any offset.
func CanTier(d storage.Description) bool { return d.Replicated && !d.Streams && !d.Pinned }

// CheckChange refuses the changes that the present Tier of a topic excludes.
func (tg *Tiering) CheckChange(t *Served, next *setting.Topic, a *Change) *errcode.Error {
	turnsOff := t.Set.Tier.IsOn && !next.Tier.IsOn
	switch {
	case a.NeedsAttached && !t.IsAttached(), a.Tier.ID != "" && a.Tier.ID != t.Meta.Tier.ID && a.Tier.ID != t.Meta.OriginTier:
		return ErrOvertaken
	case a.NeedsClosed && (!t.Meta.Closed || t.IsAttached()):
		return ErrOvertaken
	case a.NeedsAttached:
	case t.IsAttached() && (turnsOff || a.Transactions || a.Partitions > t.Meta.Partitions):
		return commitlog.ErrAttached(t.Meta.Name)
	case t.Meta.Closed && (turnsOff || a.Partitions > t.Meta.Partitions):
		return commitlog.ErrReleased(t.Meta.Name)
	case turnsOff && !a.AcceptDelete && !next.KafkaAcceptsDelete():
		return errcode.New(errcode.BadSetting, fmt.Sprintf("tier=off deletes all records of %s that are only in object storage", t.Meta.Name),
			"add accept_delete=true, or with Kafka tools remote.log.delete.on.disable=true")
	case next.Tier.IsOn && !t.Set.Tier.IsOn:
		return tg.CheckStore()
	}
	return nil
}
