package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// The levels of a cluster, and what each allows. From RemovalLevel on, a server that is alone raises its data directory
// to the format of the same number instead.
const (
	ReplicasLevel = 2                      // replicas and idempotent producers
	GrowthLevel   = 3                      // moves, removal of brokers, early elections, groups on several brokers
	SecurityLevel = 4                      // users; brokers trust only each other
	RemovalLevel  = datadir.FormatRemovals // records leave the middle of a log
	KafkaLevel    = datadir.FormatKafka    // the state that only Kafka's clients cause

	// docs/guides/upgrade.md lists the state that the later levels allow.
	Level7  = datadir.Format7
	Level8  = datadir.Format8
	Level9  = datadir.Format9
	Level10 = datadir.Format10
	Level11 = datadir.Format11
)

// firstVersion returns the first release that supports a level. Errors name it, because operators install versions.
func firstVersion(level int) string {
	switch {
	case level <= ReplicasLevel:
		return "0.2.0"
	case level <= KafkaLevel:
		return "0.3.0"
	case level == Level7:
		return "0.4.0"
	case level == Level8:
		return "0.5.0"
	case level == Level9:
		return "0.6.0"
	case level == Level10:
		return "0.7.0"
	default:
		return "0.8.0"
	}
}

// Levels refuses features that an earlier version, here or at another broker, would handle wrongly.
type Levels struct {
	peers *Peers
	data  *datadir.Dir

	idempotent atomic.Bool // all brokers check sequence numbers
}

// Check refuses a feature while a broker may lack its level.
func (lv *Levels) Check(level int, feature string) *errcode.Error {
	if v, joined := lv.peers.State(); joined && v.Level < level {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("%s needs version %s or later on all brokers", feature, firstVersion(level)),
			"upgrade and start all brokers; trunkline cluster info shows them")
	}
	return nil
}

// AllowsAdvisories reports whether all brokers check the permissions for advisories about changes and logins.
func (lv *Levels) AllowsAdvisories() bool { return lv.Check(Level10, "an advisory") == nil }

// Prepare is Check before the feature's state is stored. Afterwards, earlier versions refuse the data.
func (lv *Levels) Prepare(level int, feature string) *errcode.Error {
	if err := lv.Check(level, feature); err != nil || lv.peers.inCluster() {
		return err
	}
	if err := lv.data.Raise(level); err != nil {
		return errcode.New(errcode.StorageUnavailable, err.Error(), "nothing was changed; check the disk")
	}
	return nil
}

// prepareStream checks the stream that a topic with some partitions is about to store.
func (lv *Levels) prepareStream(s setting.Stream, partitions int32) *errcode.Error {
	if err := s.CheckPartitions(partitions); err != nil || s.Exact == "" {
		return err
	}
	return lv.Prepare(RemovalLevel, "a stream with exact limits")
}

// CheckIdempotence returns an error if some broker of the cluster would store a producer's batch twice.
func (lv *Levels) CheckIdempotence() *errcode.Error {
	if lv.idempotent.Load() { // the level never falls
		return nil
	}
	if v, joined := lv.peers.State(); joined && v.Level < ReplicasLevel {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("idempotent producers need version %s or later on all brokers", firstVersion(ReplicasLevel)),
			"upgrade all brokers, or send batches with producer id -1")
	}
	lv.idempotent.Store(true)
	return nil
}

// checkFirstUser refuses the first user while a broker may admit everybody.
func (lv *Levels) checkFirstUser(ctx context.Context, store metadata.Store) error {
	if !lv.peers.inCluster() {
		return nil
	}
	c, err := catalog.ReadCluster(ctx, store)
	if err == nil && c.Level < SecurityLevel {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("users need version %s or later on all brokers", firstVersion(SecurityLevel)),
			"upgrade and start all brokers; trunkline cluster info shows them")
	}
	return err
}

// admit returns an error if a topic cannot have this name and these settings. stream is that of catalog.Topic. need is
// Levels.Prepare before they are stored, and otherwise Levels.Check.
func admit(name string, set *setting.Topic, stream json.RawMessage, need func(level int, feature string) *errcode.Error) *errcode.Error {
	options := setting.ParseStream(stream)
	switch {
	case set.IsCompacted() && len(stream) > 0:
		return errcode.New(errcode.BadSetting, "a topic cannot both be compacted and have the configuration of a JetStream stream",
			"use max_msgs_per_subject for a stream, and TOPIC ALTER for a compacted topic")
	case set.Tier.IsOn && checkTierable(name, stream) != nil:
		return checkTierable(name, stream)
	case setting.SubjectsNeedLevel11(set.Subjects):
		return need(Level11, "a topic with more than 100 subjects or 3000 bytes of subjects")
	case options.Level9Feature() != "":
		return need(Level9, options.Level9Feature())
	case set.Tier.IsOn:
		return need(Level7, tiercatalog.Feature)
	case options.Config.Atomic:
		return need(Level7, "allow_atomic")
	case options.Config.Schedules:
		return need(Level7, "allow_msg_schedules")
	case set.Kafka.TimeLimits.NeedsLevel7():
		return need(Level7, "a limit for timestamps")
	case !address.IsPlain(name) && !isInternal(name): // earlier versions hide such topics, or cannot open them
		return need(KafkaLevel, "a topic whose name begins with __ or has an empty token")
	case set.Kafka.Query != "":
		return need(KafkaLevel, "a Kafka topic configuration")
	case set.CompactLagMax != 0:
		return need(KafkaLevel, "compact.lag.max")
	case set.UsesCompaction:
		return need(RemovalLevel, "compaction")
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
