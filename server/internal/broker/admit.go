package broker

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// describedBytesMax leaves room for the state of a topic within one value of the metadata store.
const describedBytesMax = 400 << 10

// admit returns an error if a topic cannot have this name and these settings. stream is that of catalog.Topic. need is
// Levels.Prepare before they are stored, and otherwise Levels.Check.
func admit(name string, set *setting.Topic, stream json.RawMessage, need func(feature string) *errcode.Error) *errcode.Error {
	switch {
	case set.IsCompacted() && len(stream) > 0:
		return errcode.New(errcode.BadSetting, "a topic cannot both be compacted and have the configuration of a JetStream stream",
			"use max_msgs_per_subject for a stream, and TOPIC ALTER for a compacted topic")
	case set.Tier.IsOn && checkTierable(name, stream) != nil:
		return checkTierable(name, stream)
	case !set.Partitioner.IsEmpty() && len(set.Partitioner.Stored())+len(set.Subjects)+len(stream) > describedBytesMax:
		return errcode.New(errcode.BadSetting,
			"the partitioner's settings, the subjects and the stream configuration would need more than 400 KiB in the metadata store",
			"shorten one of them")
	case !set.Partitioner.IsEmpty():
		return need("a topic with settings for its partitioner")
	case setting.SubjectsNeedLevel11(set.Subjects):
		return need("a topic with more than 100 subjects or 3000 bytes of subjects")
	}
	return nil
}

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
