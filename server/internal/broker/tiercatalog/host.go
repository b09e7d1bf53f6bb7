package tiercatalog

import (
	"context"
	"encoding/json"
	"iter"
	"log/slog"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// StoreOptions configure the object store of tiered topics.
type StoreOptions struct {
	// Store is nil without tier.url. While its plugin restarts, calls wait until their context ends.
	Store       objects.Store
	URL         string        // without secrets, for messages
	DeleteDelay time.Duration // how long expired and deleted objects stay in the store
}

// Options connect a Tiering with its broker.
type Options struct {
	StoreOptions
	Topics    Topics
	Cluster   Cluster
	Calls     Calls
	Metadata  func(ctx context.Context) (metadata.Store, error)
	ClusterID func() string
	Directory Directory
	Disk      func() (free, size int64) // see tier.Options
	Budget    *budget.Budget            // may be nil
	Clock     *ageclock.Clock           // may be nil
	Logger    *slog.Logger
}

const (
	// changeTimeout limits one step of a request that changes a topic.
	changeTimeout = 30 * time.Second
	// askTime is the time that a quick request to another process may take.
	askTime = time.Second
)

// Cluster is the state of the cluster as this broker sees it.
type Cluster interface {
	InCluster() bool
	// BrokerID returns catalog.NoBroker at a single server.
	BrokerID() int32
	// IsController also returns true at a single server.
	IsController() bool
	// RetentionPaused reports whether nothing may be deleted, because a recovery of the metadata is unconfirmed.
	RetentionPaused() bool
	// SaveCopy saves this broker's copy of the metadata. There must be a cluster.
	SaveCopy(ctx context.Context) error
}

// Directory is this broker's datadir.OriginMark.
type Directory interface {
	Origin() datadir.Origin
	MarkOriginal() error
}

// Calls reaches the other brokers. Except for Sync, each call goes to all of them, and ignores those that answer late.
type Calls interface {
	// SaveToken calls Tiering.SaveToken, and returns the number of brokers at which it has succeeded.
	SaveToken(ctx context.Context) int
	// SeeToken returns the results of Tiering.SeeToken by broker.
	SeeToken(ctx context.Context, owner string) map[int32]string
	// Origins returns the results of Tiering.Origin, and whether all brokers have answered.
	Origins(ctx context.Context) (_ []datadir.Origin, isComplete bool)
	// Status returns the results of Tiering.OwnStatus by broker.
	Status(ctx context.Context, topic string) map[int32]map[int]answer.Tier
	// ReportTightDisk calls Tiering.NoteTightDisk.
	ReportTightDisk(ctx context.Context, disk DiskReport)
	// Sync calls Attachments.SyncOwn at one broker.
	Sync(ctx context.Context, broker int32, args SyncArgs) (SyncResult, error)
}

// Topics finds the topics that the broker serves.
type Topics interface {
	// Lookup returns nil if a topic does not exist, or is being restored.
	Lookup(name string) *Served
	// ByID also finds a topic that is being restored.
	ByID(topicID string) *Served
	// Tiered returns the tiered topics that Lookup finds.
	Tiered() []*Served
	// HasOwner reports whether any topic has this owner, including the topics that are being restored.
	HasOwner(owner string) bool
	// CheckSubjects returns an error if a topic with these settings would overlap another topic.
	CheckSubjects(name string, set setting.Topic) error
	// RestoreWriteBytes returns the size limit for one write of a restore.
	RestoreWriteBytes(t *Served) int64
}

// Changer changes the topics of the cluster.
type Changer interface {
	// EnsureAttached returns the topic with a name. If there is none, it creates a topic that is attached to source.
	EnsureAttached(ctx context.Context, name string, source *Description, set setting.Topic) (*Served, error)
	// Alter applies a change that Tiering.CheckChange accepts. It fails if the name belongs to another topic now.
	Alter(ctx context.Context, t *Served, change Change) error
	// Detach deletes a topic if it is still attached, so its history stays.
	Detach(ctx context.Context, t *Served) error
}

// ErrOvertaken means that another broker has changed a topic since this broker has read it.
var ErrOvertaken = errcode.New(errcode.MetadataUnavailable, "another broker changes the topic at the same time", "try again")

// Change describes a change of a topic. A field with the zero value changes nothing.
type Change struct {
	Settings     func(*setting.Topic) *errcode.Error
	State        func(*catalog.Topic) // changes the state of a release, a takeover or a restore
	Tier         catalog.Tier
	Stream       json.RawMessage
	Partitioner  string
	Partitions   int32
	Transactions bool

	PartitionerSettings partitioning.Settings // applies only together with Partitioner

	AcceptReorder bool // keys may move to other partitions
	AcceptDelete  bool // tier=off may delete the uploaded records
	NeedsClosed   bool // the change ends a release, unless another request has done so
	NeedsAttached bool // the change is for an attached topic, and may add partitions to it
}

// Served is an immutable version of a topic that the broker serves.
type Served struct {
	Meta *catalog.Topic
	Set  *setting.Topic
	Logs
}

// Logs gives access to the partitions of a served topic.
type Logs interface {
	// Current returns the newest version of the topic.
	Current() *Served
	Assignment(id int) (_ catalog.Assignment, inCluster bool)
	// Partition waits until a partition is open.
	Partition(id partition.ID) (*commitlog.Partition, *errcode.Error)
	// Led yields the tiered partitions that this broker leads.
	Led() iter.Seq2[int, LeaderLog]
	// Extent includes all records that were acknowledged before the call. With an error, it has the last known offsets.
	Extent(ctx context.Context, id int) (Extent, *errcode.Error)
	// Ends returns the high watermarks by partition, with 0 for an offline log.
	Ends(ctx context.Context) []record.Offset
	// ImportPositions returns the committed positions of an import, by partition.
	ImportPositions(ctx context.Context, producer int64) ([]sequence.Position, error)
	// LacksLastCopy reports whether this broker has lost the last copy of a partition that has, or has had, other replicas.
	LacksLastCopy(id partition.ID) bool
}

// Extent has the committed offsets [Start, End) of a partition that are on the disks.
type Extent struct{ Start, End record.Offset }

// LeaderLog has the methods of a tier.Log that the jobs and reports use.
type LeaderLog interface {
	Status() tier.Status
	Reload(ctx context.Context) error
	Conflict() error
	Problem() error
	NoteTightFollower(free, size int64)
}

// IsAttached reports whether the topic is only read from the bucket.
func (t *Served) IsAttached() bool { return t.Meta.Tier.Attached }

func (t *Served) leader(id int) (broker int32, inCluster bool) {
	a, inCluster := t.Assignment(id)
	return a.Leader, inCluster
}

func (t *Served) address(id int) string {
	return storage.Partition{Topic: t.Meta.Name, ID: partition.ID(id)}.Address()
}
