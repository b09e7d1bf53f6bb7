package broker

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Levels of a cluster. A server that is alone has the format of the same number instead.
const (
	// RemovalLevel lets records leave the middle of a log.
	RemovalLevel = datadir.FormatRemovals
	// KafkaLevel allows the state that only Kafka's clients cause.
	KafkaLevel = datadir.FormatKafka
	// Level7 allows the state that docs/backup-upgrade.md lists for it.
	Level7 = datadir.Format7
)

// CheckRemovals refuses a feature that needs RemovalLevel while a broker may lack it.
func (b *Broker) CheckRemovals(feature string) *errcode.Error {
	return b.checkLevel(RemovalLevel, feature)
}

// PrepareRemovals is CheckRemovals before the feature's state is stored. Afterwards, earlier versions refuse the data.
func (b *Broker) PrepareRemovals(feature string) *errcode.Error {
	return b.prepareLevel(RemovalLevel, feature)
}

// PrepareKafka works like PrepareRemovals for KafkaLevel.
func (b *Broker) PrepareKafka(feature string) *errcode.Error {
	return b.prepareLevel(KafkaLevel, feature)
}

// CheckLevel7 works like CheckRemovals for Level7.
func (b *Broker) CheckLevel7(feature string) *errcode.Error {
	return b.checkLevel(Level7, feature)
}

// PrepareLevel7 works like PrepareRemovals for Level7.
func (b *Broker) PrepareLevel7(feature string) *errcode.Error {
	return b.prepareLevel(Level7, feature)
}

func (b *Broker) checkLevel(level int, feature string) *errcode.Error {
	if v, joined := b.ClusterState(); joined && v.Level < level {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("%s needs cluster level %d, and the cluster has level %d", feature, level, v.Level),
			"upgrade and start all brokers; trunkline cluster info shows them")
	}
	return nil
}

func (b *Broker) prepareLevel(level int, feature string) *errcode.Error {
	if err := b.checkLevel(level, feature); err != nil || b.opt.Cluster != nil {
		return err
	}
	if err := b.opt.Plugins.Data.Raise(level); err != nil {
		return errcode.New(errcode.StorageUnavailable, err.Error(), "nothing was changed; check the disk")
	}
	return nil
}

// prepareStream checks the stream that a topic with some partitions is about to store.
func (b *Broker) prepareStream(s setting.Stream, partitions int32) *errcode.Error {
	if err := s.CheckPartitions(partitions); err != nil || s.Exact == "" {
		return err
	}
	return b.PrepareRemovals("a stream with exact limits")
}

func (b *Broker) failedLimits() (all []string) {
	for _, t := range b.allTopics() {
		for p := range t.open() {
			if err := p.LimitsFailed(); err != nil {
				all = append(all, err.Error())
			}
		}
	}
	slices.Sort(all)
	return all
}
