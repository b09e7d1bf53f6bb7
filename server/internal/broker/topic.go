package broker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

var errShuttingDown = errcode.New(errcode.ShuttingDown, "the server is shutting down", "connect again later")

// changeTimeout is the time limit for a change of topics, and metadataTimeout for its calls to the metadata plugin,
// including the wait for a restart.
const (
	changeTimeout   = 30 * time.Second
	metadataTimeout = 5 * time.Second
)

// Topic is an immutable version of a served topic. A change creates a new Topic with the same partitions and perhaps
// more.
type Topic struct {
	Meta           catalog.Topic
	Set            setting.Topic
	Plan           *partition.Evaluator   // for records without a key; for others use ChooseAll
	Transform      *transform.Transform   // the stream's subject transform; nil: it has none
	remote         assigner               // nil: Plan assigns the keys
	partitions     []*commitlog.Partition // an element is nil if the partition could not be opened
	faults         []*errcode.Error       // why an element of partitions is nil
	lazyPartitions []*lazyPartition       // partitions to open after a start; if nil, partitions and faults apply
	diskBytes      int64                  // size of the disk with its logs; 0: unknown
	state          *topicState
	altered        chan struct{} // closed when there is a newer version
}

// topicState is the state that all versions of a topic share.
type topicState struct {
	newest atomic.Pointer[Topic]
	gone   chan struct{} // closed when the topic was deleted
	recent recentKeys
	first  firstEpochs
	wait   firstWait
	stream atomic.Pointer[decodedStream]

	assigned runningsum.Trigger // see Topic.ArmAssignments

	timeout  time.Duration        // of publishes
	replicas *replication.Manager // nil: there is no cluster

	defaultMessageBytes int // from topics.defaults, when this broker began to serve the topic
}

// MessageBytes returns the size limit of a record or batch, which can exceed that in Set for a stream.
func (t *Topic) MessageBytes() int {
	if t.state == nil { // it is not served
		return t.Set.MessageBytes
	}
	return t.Set.MessageLimit(t.state.defaultMessageBytes)
}

// decodedStream is a result of DecodeStream.
type decodedStream struct {
	text  json.RawMessage
	value any
}

// DecodeStream returns Meta.Stream as a T, or the zero value if it is empty. Calls share the maps, slices and pointers in
// the result until the stream changes, so these must not be modified.
func DecodeStream[T any](t *Topic) T {
	if t.state != nil {
		if known := t.state.stream.Load(); known != nil && bytes.Equal(known.text, t.Meta.Stream) {
			if value, ok := known.value.(T); ok {
				return value
			}
		}
	}
	var value T
	if len(t.Meta.Stream) > 0 {
		_ = json.Unmarshal(t.Meta.Stream, &value) // the server has written it
		if t.state != nil {
			t.state.stream.Store(&decodedStream{t.Meta.Stream, value})
		}
	}
	return value
}

// firstWait is the time limit of the requests that wait for the topic's partitions after a start.
type firstWait struct {
	once  sync.Once
	until time.Time // set by once
}

func newTopicState() *topicState {
	return &topicState{gone: make(chan struct{}), first: firstEpochs{turn: make(chan struct{}, 1)}}
}

// Gone returns a channel that is closed when the topic was deleted.
func (t *Topic) Gone() <-chan struct{} { return t.state.gone }

// Current returns the newest version of the topic, which may have been deleted. Callers that keep a Topic for several
// records use it; it costs an atomic load.
func (t *Topic) Current() *Topic { return t.state.newest.Load() }

// Altered returns a channel that is closed when Current returns another Topic than this one.
func (t *Topic) Altered() <-chan struct{} { return t.altered }

// Partition returns one partition, or UNKNOWN_PARTITION if id is out of range, or STORAGE_UNAVAILABLE if it could not
// be opened. After a start it opens the partition if needed and waits as long as a publish may wait.
func (t *Topic) Partition(id partition.ID) (p *commitlog.Partition, fault *errcode.Error) {
	if id < 0 || int(id) >= len(t.partitions) {
		return nil, errcode.New(errcode.UnknownPartition,
			fmt.Sprintf("topic %s has partitions 0 to %d, not %d", t.Meta.Name, len(t.partitions)-1, id), "name one of these, or none")
	}
	if l := t.lazyAt(int(id)); l != nil {
		p, fault = l.get(context.Background()) // it has a time limit
		if !t.UsesTransactions() {             // otherwise its open transactions may not be known yet
			return p, fault
		}
	} else {
		p, fault = t.partitions[id], t.faults[id]
	}
	if p != nil && !p.IsKnown() {
		if err := p.Refresh(context.Background()); err != nil { // it has a time limit
			if down := p.Log().Stats().Down; down != nil { // the request may be a publish
				err = errcode.Wrap(errcode.StorageUnavailable, down, fmt.Sprintf("%s is offline: %v", p.Address(), down), "try again")
			}
			return nil, err
		}
	}
	return p, fault
}

// refreshAtOnce limits how many partitions RefreshAll handles at the same time.
const refreshAtOnce = 64

// RefreshAll opens all partitions, and makes the extents of those that other brokers lead the present ones. It returns
// when that is done or has failed for each, with the first failure.
func (t *Topic) RefreshAll(ctx context.Context) error {
	var tasks errgroup.Group
	tasks.SetLimit(refreshAtOnce)
	for id := range t.partitions {
		p, fault := t.Open(partition.ID(id))
		if fault != nil || p != nil && !p.NeedsRefresh() {
			continue
		}
		tasks.Go(func() error {
			var err *errcode.Error
			if p == nil {
				p, err = t.Partition(partition.ID(id))
			}
			if err == nil {
				err = p.Refresh(ctx)
			}
			if err != nil {
				return err
			}
			return nil
		})
	}
	return tasks.Wait()
}

// Open returns a partition that is open, or the reason why it is not. It returns neither if the partition is still to
// be opened after a start, or if its leader, another broker, was not asked yet. id must be valid.
func (t *Topic) Open(id partition.ID) (p *commitlog.Partition, fault *errcode.Error) {
	if l := t.lazyAt(int(id)); l != nil {
		p, fault = l.now()
		if !t.UsesTransactions() { // otherwise its open transactions may not be known yet
			return p, fault
		}
	} else {
		p, fault = t.partitions[id], t.faults[id]
	}
	if p != nil && !p.IsKnown() {
		return nil, p.Down()
	}
	return p, fault
}

func (t *Topic) lazyAt(id int) *lazyPartition {
	if t.lazyPartitions == nil {
		return nil
	}
	return t.lazyPartitions[id]
}

// at returns a partition, or nil if it is not open.
func (t *Topic) at(id int) *commitlog.Partition {
	if l := t.lazyAt(id); l != nil {
		p, _ := l.now()
		return p
	}
	return t.partitions[id]
}

// open yields the partitions that are open now.
func (t *Topic) open() iter.Seq[*commitlog.Partition] {
	return func(yield func(*commitlog.Partition) bool) {
		for i := range t.partitions {
			if p := t.at(i); p != nil && !yield(p) {
				return
			}
		}
	}
}

func (t *Topic) name(i int) storage.Partition {
	return storage.Partition{Topic: t.Meta.Name, TopicID: t.Meta.ID, ID: partition.ID(i)}
}

// mayLoseRecords reports whether a crash can lose acknowledged records of this topic. When such a topic is first opened after a
// start, it gets a new leader epoch, because its last records may be missing.
func (t *Topic) mayLoseRecords(d storage.Description) bool {
	return t.Set.Sync != setting.SyncBatch || d.Pinned
}

// isInternal reports whether a topic holds the broker's own data. Clients cannot use its name.
func isInternal[T string | []byte](name T) bool {
	return string(name) == GroupsTopic
}

// Refreshable returns the partitions that other brokers lead or replicate.
func (t *Topic) Refreshable() (all []*commitlog.Partition) {
	for p := range t.open() {
		if p.NeedsRefresh() {
			all = append(all, p)
		}
	}
	return all
}

// present returns a partition whose high watermark includes everything that was acknowledged before the call.
func (t *Topic) present(ctx context.Context, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	p, fault := t.Partition(id)
	if fault == nil && p.NeedsRefresh() {
		fault = p.Refresh(ctx)
	}
	if fault == nil {
		fault = p.Down()
	}
	return p, fault
}

// IsAttached reports whether the topic is only read from the bucket.
func (t *Topic) IsAttached() bool { return t.Meta.Tier.Attached }
