package broker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Backups describes and reads topics for a backup. It changes nothing.
type Backups struct {
	topics   *Table
	peers    *Peers
	metadata *topicStore
	tiering  *tiercatalog.Tiering
}

// Topics describes all topics for a backup. It takes their names from the metadata store, and fails if a topic or
// a partition is offline, so nothing is left out silently. Without r.Cleaned, it refuses logs whose copy by FETCH could
// bring removed records back.
func (bk *Backups) Topics(ctx context.Context, r request.Backup) (all backup.Topics, _ error) {
	store, err := bk.metadata.connect(ctx)
	if err != nil {
		return all, err
	}
	contents, err := catalog.Load(ctx, store)
	if err != nil {
		return all, err
	}
	all.Topics = make([]backup.Topic, 0, len(contents.Topics))
	var topics []*Topic
	for _, meta := range contents.Topics {
		switch t := bk.topics.lookup([]byte(meta.Name)); {
		case isInternal(meta.Name) || meta.State != catalog.Live:
		case t == nil || t.Meta.ID != meta.ID || t.Meta.Partitions < meta.Partitions:
			return all, errUnserved(meta.Name)
		case t.Set.Restoring:
			all.Restoring = append(all.Restoring, meta.Name)
		case t.Set.IsKept: // a restore would activate it
			all.Kept = append(all.Kept, meta.Name)
		default:
			topics = append(topics, t)
			if t.IsStandbyCopy() {
				all.Copies = append(all.Copies, meta.Name)
			}
			d := bk.describe(ctx, t)
			if r.Tiered && t.IsAttached() && !bk.tiering.HasOwnRecords(ctx, t.served()) { // its owner has the records and the state of the bridges
				d.Attached = true
				d.Bridging = bridging.Topic{}
			}
			all.Topics = append(all.Topics, d)
		}
	}
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(refreshAtOnce)
	for i, t := range topics {
		for id := range partition.ID(t.Meta.Partitions) {
			tasks.Go(func() (err error) {
				if err = ctx.Err(); err == nil {
					all.Topics[i].Logs[id], err = t.listedLog(ctx, id, r.Tiered, all.Topics[i].Attached)
				}
				if err == nil && !r.Cleaned && t.hasHoles(id) {
					err = errcode.New(errcode.NotSupported,
						fmt.Sprintf("topic %s is compacted or has removed messages, which this client cannot back up", t.Meta.Name),
						"use the program trunkline of the server's version")
				}
				return err
			})
		}
	}
	return all, tasks.Wait()
}

func (bk *Backups) describe(ctx context.Context, t *Topic) backup.Topic {
	d := backup.Topic{
		Name: t.Meta.Name, ID: t.Meta.ID, Storage: t.Meta.Store(), Settings: t.Set.Text(), Plan: t.Meta.Plan, Stream: t.Meta.Stream,
		Logs: make([]backup.Log, t.Meta.Partitions), Bridging: t.Meta.Lineage(),
		Seal: t.Meta.Seal, TierID: t.Meta.Tier.ID,
	}
	if t.Meta.Pinned || bk.peers.inCluster() && !t.Meta.Early { // otherwise a single replica is left to the restoring cluster
		d.Settings["replicas"] = strconv.Itoa(t.Set.Replicas)
	}
	if t.remote != nil {
		d.Sample = bk.samplePlacement(ctx, t)
	}
	return d
}

// A sample for a backup has up to sampleKeys recent keys and as many invented ones.
const (
	sampleKeys     = 64
	sampleKeyBytes = 256
)

// inventedKey matches the keys that samplePlacement invents.
var inventedKey = regexp.MustCompile(`^\d\d?-key$`)

// samplePlacement returns the answers of a called partitioner for some keys, or nil if it does not answer.
func (bk *Backups) samplePlacement(ctx context.Context, t *Topic) (sample []backup.PlacedKey) {
	keys := &partition.Keys{}
	for _, key := range t.gatherRecentKeys(ctx, bk.peers).All() {
		if keys.Len() < sampleKeys && len(key) <= sampleKeyBytes {
			keys.Append(key)
		}
	}
	for i := range sampleKeys {
		keys.Append(fmt.Appendf(nil, "%d-key", i))
	}
	to := make([]partition.ID, keys.Len())
	if t.partitionsOf(ctx, time.Now().Add(metadataTimeout), keys, to) != nil {
		return nil
	}
	for i, key := range keys.All() {
		sample = append(sample, backup.PlacedKey{Key: key, Partition: to[i]})
	}
	return sample
}

// listedLog is backupLog. For a client that knows tiered topics, an attached log is empty, and a failing bucket is no error.
func (t *Topic) listedLog(ctx context.Context, id partition.ID, knowsTiers, isAttachment bool) (backup.Log, error) {
	if !knowsTiers || !t.Set.Tier.IsOn {
		return t.backupLog(ctx, id)
	}
	p, fault := t.present(ctx, id)
	if fault != nil {
		return backup.Log{}, fault
	}
	if isAttachment {
		end := p.HighWatermark()
		return backup.Log{Start: end, End: end}, nil
	}
	if err := p.Tiering().CheckStart(); err != nil {
		return backup.Log{Unreadable: tiercatalog.CauseText(err)}, nil
	}
	return t.backupLog(ctx, id)
}

func (t *Topic) backupLog(ctx context.Context, id partition.ID) (l backup.Log, _ error) {
	p, fault := t.present(ctx, id)
	if fault != nil {
		return l, fault
	}
	return t.describeLog(ctx, p)
}

// lossEpoch returns backup.Log.Epoch.
func (t *Topic) lossEpoch(p *commitlog.Partition) record.Epoch {
	switch a, _ := t.Assignment(int(p.Name.ID)); {
	case !a.IsReplicated(): // a log that is cut after a crash gets a new epoch
		return p.Log().Epoch()
	case t.Set.Sync != setting.SyncBatch: // all replicas may have lost records
		return a.Epoch
	default:
		return a.Unclean
	}
}

// describeLog describes a log as far as this broker knows its end.
func (t *Topic) describeLog(ctx context.Context, p *commitlog.Partition) (l backup.Log, _ error) {
	if err := p.Tiering().CheckStart(); err != nil {
		return l, err
	}
	l.Epoch = t.lossEpoch(p)
	l.End = p.HighWatermark()
	l.Cleaned = t.Set.UsesCompaction || t.Set.IsExact() || p.HasRemovals()
	l.Start = min(p.Log().Stats().LogStart, l.End)
	err := t.addImports(ctx, p, &l)
	l.Transactions = p.UsesTransactions() // after the end, so that it covers all records
	return l, err
}

// hasHoles reports whether records may have left the middle of a log. In a queue, its groups have that information too.
func (t *Topic) hasHoles(id partition.ID) bool {
	p := t.at(int(id))
	if set := p.Removed(); set != nil && p.HasRemovals() && !t.Meta.IsQueue() {
		end := p.HighWatermark()
		first := min(set.Next(p.Log().LogStart()), end)
		return t.Set.UsesCompaction || set.Live(first, end) < int64(end-first)
	}
	return t.Set.UsesCompaction
}

func (bk *Backups) find(ctx context.Context, topicID string, id partition.ID) (*Topic, *commitlog.Partition, *errcode.Error) {
	t := bk.topics.ByID(topicID)
	if t == nil || bk.topics.Lookup([]byte(t.Meta.Name)) == nil {
		return nil, nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("no topic has the id %q", errcode.Clip(topicID)), "BACKUP TOPICS lists them")
	}
	p, fault := t.present(ctx, id)
	return t, p, fault
}

// Log describes a log that the cleaner may change.
func (bk *Backups) Log(ctx context.Context, topicID string, id partition.ID) (l backup.CleanedLog, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	t, p, fault := bk.find(ctx, topicID, id)
	if fault != nil {
		return l, fault
	}
	var err error
	removed := removedIn(p)
	if t.Set.UsesCompaction {
		l, err = bk.askProgress(ctx, t, p)
	}
	if err == nil {
		l.Log, err = t.backupLog(ctx, id)
	}
	if err == nil {
		err = bk.addNote(ctx, t, p, &l.Log)
	}
	if err != nil {
		return l, errcode.From(err, errcode.StorageUnavailable)
	}
	l.Removed = removed
	l.Erasures = backup.Erasures{} // a restore leaves the removed messages out
	l.Bytes = p.Log().Stats().Bytes
	return l, nil
}

// removedIn returns the removed messages of a stream. Read the end afterwards, so that it includes the records that have
// caused the removals.
func removedIn(p *commitlog.Partition) backup.Ranges {
	if !p.HasRemovals() {
		return nil
	}
	return backup.Ranges(offsetrange.Missing(p.Removed(), p.Log().LogStart(), p.HighWatermark()))
}

// addNote adds what only the leader of an exact stream knows. l must have its end, so that all records have their arrivals.
func (bk *Backups) addNote(ctx context.Context, t *Topic, p *commitlog.Partition, l *backup.Log) error {
	if !t.Set.IsExact() {
		return nil
	}
	noted, err := bk.askProgress(ctx, t, p)
	l.TTLsFrom = min(noted.TTLsFrom, l.End)
	l.Arrivals = noted.Arrivals
	l.Erasures = noted.Erasures
	l.Schedules = noted.Schedules.Below(l.End)
	return err
}

// askProgress calls leaderProgress at the leader.
func (bk *Backups) askProgress(ctx context.Context, t *Topic, p *commitlog.Partition) (l backup.CleanedLog, _ error) {
	if !p.IsRemote() {
		return bk.leaderProgress(t.Meta.Name, p.Name.ID)
	}
	leader, _ := t.Leader(int(p.Name.ID))
	return callProgress.Ask(ctx, bk.peers.cluster, leader, partitionArgs{Topic: t.Meta.Name, Partition: p.Name.ID})
}

// leaderProgress returns what only the leader knows about a log.
func (bk *Backups) leaderProgress(topic string, id partition.ID) (l backup.CleanedLog, _ error) {
	t := bk.topics.Lookup([]byte(topic))
	if t == nil {
		return l, request.UnknownTopic(topic)
	}
	p, fault := t.Partition(id)
	if fault != nil {
		return l, fault
	}
	return p.DescribeForBackup(t.Set.UsesCompaction)
}

// backupReadBytes is the size after which Read adds no further batch.
const backupReadBytes = 2 << 20

// Read returns committed batches, from the one that contains an offset on. Unlike FETCH, it includes removed
// messages. Otherwise a message that is replaced during a backup would be missing, together with its successor.
func (bk *Backups) Read(ctx context.Context, q request.Backup) (all backup.Batches, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	from := q.From
	bytesMax := min(cmp.Or(q.Bytes, backupReadBytes), backupReadBytes)
	p, fault := bk.findReadable(ctx, q)
	if fault != nil {
		return nil, fault
	}
	committed := p.HighWatermark()
	end := p.ReadBound()
	if end <= from && from < committed { // the client would take an empty answer for a gap
		return nil, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("%s has an open transaction at offset %d", p.Address(), end),
			"try again when it has ended; trunkline transaction ls shows it, and trunkline transaction abort ends it")
	}
	for from < end {
		r, err := p.LeadersRecords(ctx, from)
		for err == nil && len(all) < bytesMax {
			var batch record.Batch
			batch, err = r.Next(ctx, end)
			if err == nil && q.Bytes > 0 {
				batch, err = withoutErased(p, batch)
			}
			if err == nil {
				all = appendUnlessAborted(reserve(all, batch, end, bytesMax), p, batch)
			}
		}
		if r != nil {
			r.Idle()
		}
		if p.UsesTransactions() && from < p.Log().LogStart() { // deleted records count as hidden
			return nil, cursor.ReadFailed(p, storage.ErrOffsetOutOfRange)
		}
		if len(all) > 0 || errors.Is(err, logio.ErrEnd) { // the next call meets the error again
			break
		} else if !errors.Is(err, logio.ErrMoved) || ctx.Err() != nil {
			return nil, cursor.ReadFailed(p, err)
		}
	}
	return all, nil
}

// ReadStored works like Read for a standby, but the batches can go from their file to the socket. It returns nil where only
// Read gives the right batches, and after a failure, which Read describes. The caller must release the extent.
func (bk *Backups) ReadStored(ctx context.Context, q request.Backup) commitlog.Extent {
	if q.Bytes == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, describeTime)
	defer cancel()
	p, fault := bk.findReadable(ctx, q)
	if fault != nil {
		return nil
	}
	end := p.ReadBound() // first, so that the flags cover all records
	if q.From >= end || p.UsesTransactions() || p.HasRemovals() || p.IsTiered() {
		return nil
	}
	e, err := p.LeadersExtent(ctx, q.From, end, int64(min(q.Bytes, storedReadBytes)))
	if err != nil {
		return nil
	}
	return e
}

// storedReadBytes limits the result of ReadStored, unless its first batch is larger.
const storedReadBytes = 4 << 20

// findReadable asks no leader if a standby reads records that this broker knows to be committed.
func (bk *Backups) findReadable(ctx context.Context, q request.Backup) (*commitlog.Partition, *errcode.Error) {
	if t := bk.topics.LookupID(q.TopicID); t != nil && q.Bytes > 0 && int32(q.Partition) < t.Meta.Partitions {
		if p, _ := t.Open(q.Partition); p != nil && q.From < p.ReadBound() {
			return p, p.Down()
		}
	}
	_, p, fault := bk.find(ctx, q.TopicID, q.Partition)
	return p, fault
}

// reserve allocates the result of Read once. It estimates the size of the records up to end from the first batch.
func reserve(all []byte, first record.Batch, end record.Offset, bytesMax int) []byte {
	if all != nil {
		return all
	}
	batches := min(int64(end-first.BaseOffset())/int64(first.LastDelta()+1), int64(bytesMax/len(first)))
	return make([]byte, 0, int(batches+1)*len(first)*9/8)
}

// withoutErased drops the blank records of erased messages. A standby compares its last record with the source's, and would
// take a blank record for evidence that the source has lost records.
func withoutErased(p *commitlog.Partition, b record.Batch) (record.Batch, error) {
	if !p.HasRemovals() || b.Control() || !bytes.Contains(b, []byte(backup.ErasedHeader)) {
		return b, nil
	}
	var thinner codec.Thinner
	defer thinner.Close()
	return thinner.Append(nil, b, func(at record.Offset, r *record.Record) bool { return !backup.IsErased(r) || !p.Removed().Has(at) })
}

func appendUnlessAborted(all []byte, p *commitlog.Partition, b record.Batch) []byte {
	if b.Transactional() && !b.Control() && p.Transactions().Hidden(b.BaseOffset(), b.NextOffset()) > int64(b.LastDelta()) {
		return b.AppendEmpty(all)
	}
	return append(all, b...)
}
