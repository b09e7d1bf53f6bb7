package broker

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// RemovalLevel is the level of a cluster from which records can leave the middle of a log.
const RemovalLevel = 5

// CheckRemovals refuses a feature that needs RemovalLevel while a broker may lack it.
func (b *Broker) CheckRemovals(feature string) *errcode.Error {
	if v, joined := b.View(); joined && v.Level < RemovalLevel {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("%s needs cluster level %d, and the cluster has level %d", feature, RemovalLevel, v.Level),
			"upgrade and start all brokers; trunkline cluster info shows them")
	}
	return nil
}

// PrepareRemovals is CheckRemovals before the feature's state is stored. Afterwards, earlier versions refuse the data.
func (b *Broker) PrepareRemovals(feature string) *errcode.Error {
	if err := b.CheckRemovals(feature); err != nil || b.opt.Cluster != nil {
		return err
	}
	if err := b.opt.Plugins.Data.MarkRemovals(); err != nil {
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
