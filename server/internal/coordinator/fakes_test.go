package coordinator

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// memoryLog keeps the batches of a partition in memory.
type memoryLog struct {
	commitlog.Log
	mu         sync.Mutex
	batches    []record.Batch
	start, end record.Offset
	failure    error         // of appends
	gate       chan struct{} // appends wait until it is closed; may be nil
	readGate   chan struct{} // reads wait until it is closed; may be nil
}

func (l *memoryLog) locked(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *memoryLog) Append(_ context.Context, g logio.WriteGroup) error {
	var gate chan struct{}
	l.locked(func() { gate = l.gate })
	if gate != nil {
		<-gate
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failure != nil {
		return l.failure
	}
	for b := range g.Batches {
		l.batches = append(l.batches, slices.Clone(b))
	}
	l.end = g.Next
	return nil
}

func (l *memoryLog) Stats() (s logio.Stats) {
	l.locked(func() { s = logio.Stats{LogStart: l.start, Confirmed: l.end} })
	return s
}

func (l *memoryLog) LogStart() record.Offset                       { return l.Stats().LogStart }
func (l *memoryLog) End() record.Offset                            { return l.Stats().Confirmed }
func (l *memoryLog) Durable() record.Offset                        { return l.End() }
func (*memoryLog) Epoch() record.Epoch                             { return 0 }
func (*memoryLog) Aged() bool                                      { return false }
func (*memoryLog) FirstSince(context.Context, int64) record.Offset { return 0 }

func (l *memoryLog) Reader(_ context.Context, from record.Offset) (commitlog.Reader, error) {
	if from < l.LogStart() {
		return nil, errors.New("the offset is below the start of the log")
	}
	return &memoryReader{log: l, next: from}, nil
}

type memoryReader struct {
	commitlog.Reader
	log  *memoryLog
	next record.Offset
}

func (r *memoryReader) Next(_ context.Context, end record.Offset) (record.Batch, error) {
	var gate chan struct{}
	r.log.locked(func() { gate = r.log.readGate })
	if gate != nil {
		<-gate
	}
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	for _, b := range r.log.batches {
		if b.NextOffset() > r.next && b.BaseOffset() < end {
			r.next = b.NextOffset()
			return b, nil
		}
	}
	return nil, logio.ErrEnd
}

func (r *memoryReader) Offset() record.Offset { return r.next }
func (*memoryReader) Idle()                   {}

// remoteLog is a memoryLog at another broker.
type remoteLog struct {
	*memoryLog
	commitlog.Uplink
}

func (remoteLog) Forward(commitlog.Forwarded, func(commitlog.Answer)) {}
func (remoteLog) Refresh(context.Context) error                       { return nil }
func (remoteLog) RefreshAt(context.Context, record.Offset) error      { return nil }
func (l remoteLog) Opened() (record.Offset, bool)                     { return l.End(), true }
func (l remoteLog) EndAt(time.Time) record.Offset                     { return l.End() }
func (l remoteLog) Bind(p *commitlog.Partition)                       { p.Moved(l.End()) }
func (remoteLog) Away() error                                         { return nil }
func (remoteLog) Follow(bool)                                         {}
func (remoteLog) Close(context.Context) error                         { return nil }

// fakeTopic has one partition. It is the topicFinder and the logAccess of a server without other topics. Tests change
// it only while all other goroutines wait.
type fakeTopic struct {
	broker.Topic
	records   *memoryLog
	log       *commitlog.Partition
	assigned  catalog.Assignment
	isOffline bool
}

func (ft *fakeTopic) lookup(name string) *broker.Topic {
	if name != ft.Meta.Name {
		return nil
	}
	return &ft.Topic
}

func (ft *fakeTopic) lookupStored(name string) *broker.Topic { return ft.lookup(name) }
func (ft *fakeTopic) All() []*broker.Topic                   { return []*broker.Topic{&ft.Topic} }
func (ft *fakeTopic) Matching(string) []*broker.Topic        { return ft.All() }

func (ft *fakeTopic) Mirrored(string, string) (*broker.Topic, *errcode.Error) {
	if ft.Set.Mirror == "" {
		return nil, errRefused
	}
	return &ft.Topic, nil
}

func (ft *fakeTopic) open(*broker.Topic, partition.ID) (*commitlog.Partition, *errcode.Error) {
	if ft.isOffline {
		return nil, errcode.New(errcode.StorageUnavailable, "the partition is offline", "")
	}
	return ft.log, nil
}

func (ft *fakeTopic) peek(t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	return ft.open(t, id)
}

func (ft *fakeTopic) assignment(*broker.Topic, partition.ID) (catalog.Assignment, bool) {
	return ft.assigned, true
}

func (ft *fakeTopic) truncationEpoch(*broker.Topic, partition.ID) (record.Epoch, bool) {
	return ft.assigned.Unclean, true
}

func (ft *fakeTopic) truncations(*broker.Topic, partition.ID) (answer.Truncations, bool) {
	return ft.assigned.Truncations(), true
}

var errRefused = errcode.New(errcode.NotAllowed, "the test refuses it", "")

// fakePartition is the only coordinator partition. It allows no dead letters.
type fakePartition struct {
	Partition
	readersFault *errcode.Error
}

func (*fakePartition) Claim(context.Context, string) *errcode.Error               { return nil }
func (*fakePartition) Announce(context.Context) *errcode.Error                    { return nil }
func (*fakePartition) CheckLetters(string, []string, string, bool) *errcode.Error { return errRefused }
func (p *fakePartition) ReadersChange(context.Context, string, []string) *errcode.Error {
	return p.readersFault
}

// emptyStore is a metadata store that keeps nothing.
type emptyStore struct {
	metadata.Store
	failure error
}

func (s *emptyStore) Commit(context.Context, metadata.Txn) (metadata.Revision, error) {
	return 1, s.failure
}

func (s *emptyStore) Get(context.Context, string) (metadata.Entry, error) {
	return metadata.Entry{}, cmp.Or(s.failure, metadata.ErrNotFound)
}

type openedStorage struct {
	statelog.Storage
	log *commitlog.Partition
}

func (s openedStorage) Open(context.Context) (*commitlog.Partition, error) { return s.log, nil }

// fakeMember is a client that has sent JOIN.
type fakeMember struct {
	*Membership
	generation group.Generation
	starts     offsets // of all its assignments
	idle       time.Duration
	refusal    *errcode.Error
	hasEnded   bool
	notices    []string
}

func (m *fakeMember) Assign(_ string, generation group.Generation, positions []group.StoredPosition) {
	m.generation = generation
	for _, p := range positions {
		m.starts = append(m.starts, p.Next)
	}
}

func (m *fakeMember) Report(_ string, fault *errcode.Error) {
	m.notices = append(m.notices, fault.What)
}

func (*fakeMember) Revoke(string, group.Generation, []group.Partition) {}
func (m *fakeMember) Fence(_, _ string)                                { m.hasEnded = true }
func (m *fakeMember) Moved(string)                                     { m.hasEnded = true }
func (m *fakeMember) Idle(time.Time) time.Duration                     { return m.idle }
func (*fakeMember) Ping()                                              {}

// fakeReceiver is a Waiter, like the member for JetStream's clients, so the group does not pace it.
type fakeReceiver struct {
	consumer *Consumer
	room     int // records
	got      offsets
	replies  [][]byte
	isSilent bool
	notices  []string
	rounds   int  // calls of Begin
	isAway   bool // it has no request for records

	unconfirmed int64
}

func (r *fakeReceiver) Report(fault *errcode.Error) { r.notices = append(r.notices, fault.What) }

func (r *fakeReceiver) Send(d *Delivery) SendResult {
	if len(r.got) >= r.room {
		return Full
	}
	if d.IsProbe {
		return Sent
	}
	r.got = append(r.got, d.Offset)
	r.replies = append(r.replies, slices.Clone(d.Reply))
	return Sent
}

func (r *fakeReceiver) Silent(time.Time) bool { return r.isSilent }
func (r *fakeReceiver) Unconfirmed() int64    { return r.unconfirmed }
func (*fakeReceiver) End(*errcode.Error)      {}
func (*fakeReceiver) Moved()                  {}
func (r *fakeReceiver) Begin()                { r.rounds++ }
func (*fakeReceiver) Idle()                   {}
func (r *fakeReceiver) Wants() bool           { return !r.isAway }

// delivery returns the subscription's delivery with an index.
func (r *fakeReceiver) delivery(i int) jetstream.Delivery {
	d, _ := jetstream.ParseDelivery(r.replies[i])
	d.Group = groupName
	return d
}

// namedTopics is a Subscriber without regular expressions.
type namedTopics struct{}

func (namedTopics) Selection() Selection { return Selection{1, 1} }

func (namedTopics) SelectTopics(_ string, names []string, _ string) ([]string, *errcode.Error) {
	return names, nil
}
