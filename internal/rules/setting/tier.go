package setting

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Tier has the settings of tiered storage.
type Tier struct {
	IsOn       bool
	LocalTime  time.Duration // how long uploaded records also stay on the disk; -1: no limit
	LocalBytes int64         // of a partition; -1: no limit
}

// Untiered returns the default.
func Untiered() Tier { return Tier{LocalTime: -1, LocalBytes: -1} }

// tieredSegmentTime is the default of segment.time with tier=on, because only closed segments are uploaded.
const tieredSegmentTime = time.Hour

// Kafka's configurations for tier, for the confirmation of tier=off, and for a pause of uploads.
const (
	keyTier         = "remote.storage.enable"
	keyAcceptDelete = "remote.log.delete.on.disable"
	keyNoUploads    = "remote.log.copy.disable"
)

func readTier(t *Topic, value string) bool {
	if value != "on" && value != "off" {
		return false
	}
	t.Tier.turn(value == "on")
	return true
}

func (t *Tier) turn(on bool) {
	if t.IsOn && !on {
		*t = Untiered()
	}
	t.IsOn = on
}

func (t *Tier) text() string {
	if t.IsOn {
		return "on"
	}
	return "off"
}

func readLocalTime(t *Topic, value string) bool {
	if value == "-1" {
		t.Tier.LocalTime = -1
		return true
	}
	return readTime(&t.Tier.LocalTime, value)
}

func (t *Tier) localTimeText() string {
	if t.LocalTime < 0 {
		return "-1"
	}
	return windowText(t.LocalTime)
}

func localMillis(t *Topic) string {
	if t.Tier.LocalTime < 0 {
		return "-2"
	}
	return millisOr(t.Tier.LocalTime, "0")
}

func localBytes(t *Topic) string {
	if t.Tier.LocalBytes < 0 {
		return "-2"
	}
	return fmt.Sprint(t.Tier.LocalBytes)
}

func (k *kafkaKey) isLocalLimit() bool { return strings.HasPrefix(k.setting, "local.") }

// CheckTier refuses settings that contradict tier.
func (t *Topic) CheckTier() *errcode.Error {
	switch {
	case !t.Tier.IsOn && t.Tier != Untiered():
		return errcode.New(errcode.BadSetting, "local.time and local.bytes apply only to a tiered topic",
			"add tier=on, or use retention.time and retention.bytes")
	case t.Tier.IsOn && t.IsCompacted():
		return errcode.New(errcode.BadSetting, "a compacted topic cannot be tiered", "choose either tier=on or compaction")
	case t.Tier.IsOn && t.UsesCompaction:
		return errcode.New(errcode.BadSetting, "a topic that was compacted, or has had compact.lag or compact.tombstones, cannot be tiered",
			"use a topic without these settings")
	case t.Tier.IsOn && t.forbidsUploads():
		return errcode.New(errcode.BadSetting, "a tiered topic cannot have "+keyNoUploads+"=true, because its uploads cannot be paused",
			"leave that configuration out, or set it to false with Kafka tools")
	}
	return nil
}

func (t *Topic) forbidsUploads() bool { return t.kafkaStored()[keyNoUploads] == "true" }

// CompleteTier gives a topic that has just got tier=on the defaults that depend on it, except for the given keys. Limits
// that Kafka's clients have stored before take effect.
func (t *Topic) CompleteTier(p Preset, given []string) {
	stored, _ := url.ParseQuery(t.Kafka.Query) // readKafka has checked it
	for i := range kafkaKeys {
		switch k := &kafkaKeys[i]; {
		case !k.isLocalLimit() || k.get(t) != k.initial:
		case stored.Has(k.name):
			k.set(t, stored.Get(k.name))
		case !slices.Contains(given, k.setting):
			k.set(t, k.defaultFor(t, p))
		}
	}
	isChosen := slices.Contains(given, "segment.time") || stored.Has("segment.ms") || p["segment.time"] != ""
	if !isChosen && t.SegmentTime == Defaults().SegmentTime {
		t.SegmentTime = tieredSegmentTime
	}
}

// KafkaAcceptsDelete reports whether Kafka's clients have confirmed that tier=off deletes the uploaded records.
func (t *Topic) KafkaAcceptsDelete() bool { return t.kafkaStored()[keyAcceptDelete] == "true" }
