package broker

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// The levels of a cluster have the numbers of the formats of a data directory.
const (
	// LevelMin is the level of the previous release, from which a rolling upgrade starts. A cluster is migrated to it.
	LevelMin = datadir.FormatMin
	// Level is the level of this release. A cluster reaches it when all its brokers run this release.
	Level = datadir.Format
)

// Levels refuses the features that the previous release, here or at another broker, would handle wrongly.
type Levels struct {
	peers *Peers
	data  *datadir.Dir
}

// Check refuses a feature of this release while a broker may run the previous release.
func (lv *Levels) Check(feature string) *errcode.Error {
	if v, joined := lv.peers.State(); joined && v.Level < Level {
		return errcode.New(errcode.NotSupported, feature+" needs version 0.8.0 or later on all brokers",
			"upgrade and start all brokers; trunkline cluster info shows them")
	}
	return nil
}

// Prepare is Check before the feature's state is stored. Afterwards, the previous release refuses the data.
func (lv *Levels) Prepare(feature string) *errcode.Error {
	if err := lv.Check(feature); err != nil || lv.peers.inCluster() {
		return err
	}
	return markError(lv.data.RaiseFormat())
}

// markError describes a failure to change the marks of the data directory. err may be nil.
func markError(err error) *errcode.Error {
	if err == nil {
		return nil
	}
	return errcode.New(errcode.StorageUnavailable, err.Error(), "nothing was changed; check the disk")
}
