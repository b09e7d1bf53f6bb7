package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// fakeHost implements the interfaces of host.go for broker 1 and at most one topic.
type fakeHost struct {
	origins []datadir.Origin // this broker's origin, and then the origins of the brokers that answer
	exists  bool
	meta    catalog.Topic
	set     setting.Topic
	extent  Extent         // of each partition
	fault   *errcode.Error // of each partition
	led     []LeaderLog
	check   func(*Served, *setting.Topic, *Change) *errcode.Error

	isFollower, isPaused bool
	saveErr, syncErr     error
	syncResult           SyncResult // of partition 1
	savedElsewhere       int
	complaint            string              // of broker 2 about the token
	remote               map[int]answer.Tier // the status at broker 2

	changes, discards int
	releases          atomic.Int32
}

func (h *fakeHost) Current() *Served { return &Served{Meta: new(h.meta), Set: new(h.set), Logs: h} }

func (h *fakeHost) topicIf(matches bool) *Served {
	if h.exists && matches {
		return h.Current()
	}
	return nil
}

func (h *fakeHost) Tiered() []*Served {
	if !h.exists {
		return nil
	}
	return []*Served{h.Current()}
}

func (h *fakeHost) Lookup(name string) *Served                  { return h.topicIf(name == h.meta.Name) }
func (h *fakeHost) ByID(id string) *Served                      { return h.topicIf(id == h.meta.ID) }
func (h *fakeHost) HasOwner(owner string) bool                  { return h.exists && h.meta.Tier.Owner == owner }
func (h *fakeHost) CheckSubjects(string, setting.Topic) error   { return nil }
func (h *fakeHost) RestoreWriteBytes(*Served) int64             { return 1 }
func (h *fakeHost) InCluster() bool                             { return true }
func (h *fakeHost) BrokerID() int32                             { return 1 }
func (h *fakeHost) IsController() bool                          { return !h.isFollower }
func (h *fakeHost) RetentionPaused() bool                       { return h.isPaused }
func (h *fakeHost) SaveCopy(context.Context) error              { return h.saveErr }
func (h *fakeHost) SaveToken(context.Context) int               { return h.savedElsewhere }
func (h *fakeHost) ReportTightDisk(context.Context, DiskReport) {}
func (h *fakeHost) Led() iter.Seq2[int, LeaderLog]              { return slices.All(h.led) }
func (h *fakeHost) LacksLastCopy(partition.ID) bool             { return false }

func (h *fakeHost) Extent(context.Context, int) (Extent, *errcode.Error) { return h.extent, h.fault }

func (h *fakeHost) Partition(partition.ID) (*commitlog.Partition, *errcode.Error) {
	return nil, h.fault
}

func (h *fakeHost) SeeToken(context.Context, string) map[int32]string {
	return map[int32]string{2: h.complaint}
}

func (h *fakeHost) Origins(context.Context) ([]datadir.Origin, bool) {
	return h.origins[1:], len(h.origins) == 3
}
func (h *fakeHost) Origin() datadir.Origin { return h.origins[0] }

func (h *fakeHost) MarkOriginal() error {
	h.origins[0] = datadir.Original
	return nil
}

func (h *fakeHost) Status(context.Context, string) map[int32]map[int]answer.Tier {
	return map[int32]map[int]answer.Tier{2: h.remote}
}

func (h *fakeHost) Assignment(int) (catalog.Assignment, bool) { return catalog.Alone(2, 4, 1), true }

func (h *fakeHost) Ends(context.Context) []record.Offset {
	return slices.Repeat([]record.Offset{h.extent.End}, int(h.meta.Partitions))
}

func (h *fakeHost) ImportPositions(context.Context, int64) ([]sequence.Position, error) {
	return []sequence.Position{{Count: 9}}, nil
}

func (h *fakeHost) Sync(_ context.Context, _ int32, args SyncArgs) (SyncResult, error) {
	if args.Tier != h.meta.Tier {
		return SyncResult{}, errNotLed
	}
	if args.Release {
		h.releases.Add(1)
	}
	if args.Partition != 1 || h.discards > 0 {
		return SyncResult{}, nil
	}
	return h.syncResult, h.syncErr
}

func (h *fakeHost) EnsureAttached(_ context.Context, name string, source *Description, set setting.Topic) (*Served, error) {
	if !h.exists {
		h.exists = true
		h.meta = catalog.Topic{Name: name, ID: "new", Partitions: source.Partitions, Plan: source.Plan, Stream: source.Stream}
		h.meta.Tier = AttachedTo(source.ID)
		h.set = set
	}
	return h.Current(), nil
}

func (h *fakeHost) Alter(_ context.Context, _ *Served, c Change) error {
	set := h.set
	if c.Settings != nil {
		_ = c.Settings(&set)
	}
	if fault := h.check(h.Current(), &set, &c); fault != nil {
		return fault
	}
	h.changes++
	h.set = set
	h.meta.Tier = cmp.Or(c.Tier, h.meta.Tier)
	h.meta.Partitions = cmp.Or(c.Partitions, h.meta.Partitions)
	h.meta.Plan.Kind = cmp.Or(c.Partitioner, h.meta.Plan.Kind)
	h.meta.Transactions = h.meta.Transactions || c.Transactions
	if c.State != nil {
		c.State(&h.meta)
	}
	return nil
}

func (h *fakeHost) Detach(context.Context, *Served) error {
	if !h.meta.Closed || !h.meta.Tier.Attached {
		return errors.New("this deletion would not keep the logs and the history")
	}
	h.exists = false
	h.discards++
	return nil
}

// fakeLog is a LeaderLog that counts its calls.
type fakeLog struct {
	status                tier.Status
	reloadErr             error
	reloads, tightReports int
}

func (l *fakeLog) Status() tier.Status          { return l.status }
func (l *fakeLog) Conflict() error              { return l.status.Conflict }
func (l *fakeLog) Problem() error               { return l.status.Problem }
func (l *fakeLog) NoteTightFollower(_, _ int64) { l.tightReports++ }

func (l *fakeLog) Reload(context.Context) error {
	l.reloads++
	return l.reloadErr
}
