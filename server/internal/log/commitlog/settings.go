package commitlog

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/payload/recordsize"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// Options configure a partition.
type Options struct {
	PublishTimeout time.Duration // how long a publish waits for room or for a plugin
	Durable        string        // word in acknowledgements of synced records: "disk", or one that the store defines
	Set            Settings
	Snapshots      datadir.PartitionDir // of producers, message ids and transactions
	Progress       ProgressStore        // of cleaning; nil: it is kept only in memory
	Removals       datadir.PartitionDir
	KeepLimits     func() bool     // reports that Settings.Limits may be old ones; nil: they never are
	Budget         *budget.Budget  // of the broker; may be nil
	Reads          *ReadCounts     // of the broker; may be nil
	Bucket         *tier.Bucket    // only tiered topics need it
	Clock          *ageclock.Clock // for limits and schedules; may be nil
	Logger         *slog.Logger
	Observe        func(records, bytes int, took time.Duration, err error) // called after each write; nil: not at all
	// AuthorizeDue returns why the author of a schedule may not store its message, or nil. Only such streams need it.
	AuthorizeDue func(topic string, h *schedule.Headers) *errcode.Error
}

// config has the name, the options and the settings of a partition, which all its parts read.
type config struct {
	Options
	name    storage.Partition
	address string // for clients: "orders/2"
	current atomic.Pointer[Settings]
	// storeWord replaces Durable in acknowledgements, unless it is nil.
	storeWord atomic.Pointer[string]
}

func (c *config) durability() string {
	if word := c.storeWord.Load(); word != nil {
		return *word
	}
	return c.Durable
}

func (c *config) settings() *Settings { return c.current.Load() }

func (c *config) isTiered() bool { return c.settings().Tier != nil }

// snapshotDir returns the zero value for a log that ends with the process.
func (c *config) snapshotDir() datadir.PartitionDir {
	if c.Durable != durableDisk {
		return datadir.PartitionDir{}
	}
	return c.Snapshots
}

// Settings can change while a partition runs.
type Settings struct {
	MessageBytes int  // bound on key + value + headers of one record
	AppendTime   bool // records get the time at which their batch is committed
	KeyRequired  bool // single records without a key are refused
	// UsesCompaction stays set after compaction is turned off, because the log keeps its gaps.
	UsesCompaction bool
	// RecordsSubjects makes the header Nats-Subject the subject of a record. Otherwise it is only data.
	RecordsSubjects bool
	// DuplicateWindow is the time in which a record with the id of an earlier one is not written again; 0: none.
	DuplicateWindow time.Duration
	// SegmentBytes is the size of a segment; 0: larger than any write group. A write group must fit into one segment,
	// unless it is a single batch.
	SegmentBytes int64
	// Limits are those of a stream whose records can leave the middle of the log; nil: they cannot. They are not changed.
	Limits *limits.Rules
	// Imports has the initial positions of the topic's imports, by producer id and partition. It is not changed.
	Imports map[int64][]sequence.Position
	// HasStoredRemovals is set if every replica with records must have the file of its removals.
	HasStoredRemovals bool
	// Transactions is set, for good, before the log gets its first transaction.
	Transactions bool
	// Tier is nil unless the topic is tiered. Its log then applies no retention by itself. It is not changed.
	Tier *tier.Settings
	// IsRestoring is set while the log is filled from a backup.
	IsRestoring bool
	// ReadOnly leaves the log to a mirror, or in a fenced cluster to the transactions that are open.
	setting.ReadOnly
	// IsForced refuses the mirror too, because a forced promotion reads the end of the copy.
	IsForced bool
	// TTLsFrom is the first offset at which a Nats-TTL applies, by partition. Only restored streams have it.
	TTLsFrom map[partition.ID]record.Offset
	// Transform renames the due messages of schedules, and may be nil. A client's broker renames its messages.
	Transform *transform.Transform
	// HasRepublish is set if the stream has that option; see Republishing.
	HasRepublish bool
}

// checkWriter refuses clients in the copy of a mirror, and the mirror after the promotion.
func (c *config) checkWriter(g *writeGroup) *errcode.Error {
	switch set := c.settings(); {
	case set.IsFenced && g.isTransactional(): // the coordinators begin no further transaction
	case set.IsFenced:
		return c.checkFence()
	case set.Mirror != "" && (!g.restored || set.IsForced):
		return set.CheckWritable(c.name.Topic)
	case g.restored && set.Mirror == "" && !set.IsRestoring:
		return errcode.New(errcode.StorageUnavailable, c.address+" is neither being restored nor mirrored", "nothing was written; try again")
	}
	return nil
}

// checkFence refuses a change in a fenced cluster.
func (c *config) checkFence() *errcode.Error {
	if set := c.settings(); set.IsFenced {
		return setting.ErrFenced("topic "+c.name.Topic+" is read-only", set.Mirror)
	}
	return nil
}

// groupBytes returns the largest size of a write group.
func (s *Settings) groupBytes() int {
	if s.SegmentBytes == 0 {
		return groupBytesMax
	}
	return int(min(s.SegmentBytes, groupBytesMax))
}

// mayRefuse reports whether each record needs an outcome of its own, because the stream can be full.
func (s *Settings) mayRefuse() bool {
	return s.Limits != nil && s.Limits.Refuses()
}

func (s *Settings) lacksKey(r *record.Record) bool { return r.Key == nil && s.KeyRequired }

// tooLarge reports whether r exceeds the topic's limit without the server's headers. The service has a stricter rule for
// the records of clients.
func (s *Settings) tooLarge(r *record.Record) bool {
	return recordsize.Total(r) > s.MessageBytes && recordsize.Copied(r) > s.MessageBytes
}
