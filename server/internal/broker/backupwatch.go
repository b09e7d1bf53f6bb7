package broker

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

const (
	// describeTime limits how long one log delays the others.
	describeTime = 2 * time.Second
	// A log that cannot be described takes at most this share of the time.
	describeShare = 8
	// Leaders report their commits, but not every move of the start. So each log is also refreshed once in this time.
	refreshEvery = time.Minute
)

// BackupWatch finds the topics and logs that have changed since its last call. It watches the logs as a reader does, so an
// idle log costs no request. Only one goroutine at a time may use it.
type BackupWatch struct {
	backups  *Backups
	withLogs bool
	woken    chan struct{}

	version  uint64                   // of the table, plus 1; 0 before the first call
	topics   map[string]*watchedTopic // by id
	unserved map[string]catalog.Topic // by id; the stored topics that were reported with an error
}

type watchedTopic struct {
	topic     *Topic // nil: the last result has an error for it
	described topicVersion
	logs      []*watchedLog
}

type watchedLog struct {
	partition *commitlog.Partition // that is watched; may be nil
	extent    logExtent            // of the last description
	failure   string               // of the last description
	trimmed   record.Offset        // the last start that is known to come from a trim
	// dueAt is when the log is refreshed and described, whatever its extent is.
	dueAt time.Time
	isNew bool // there is no description yet
}

// logExtent changes whenever the description of a log does.
type logExtent struct {
	start, end, stable record.Offset
	epoch              record.Epoch
	removals           uint64
}

// Watch returns a watch of all topics, which the caller must close.
func (bk *Backups) Watch(withLogs bool) *BackupWatch {
	return &BackupWatch{
		backups: bk, withLogs: withLogs, woken: make(chan struct{}, 1),
		topics: make(map[string]*watchedTopic), unserved: make(map[string]catalog.Topic),
	}
}

// Woken returns a channel that gets an element when a log may have changed.
func (w *BackupWatch) Woken() <-chan struct{} { return w.woken }

// Close ends the watch.
func (w *BackupWatch) Close() {
	for id := range w.topics {
		w.forget(id)
	}
}

func (w *BackupWatch) forget(topicID string) {
	w.forgetLogs(w.topics[topicID])
	delete(w.topics, topicID)
}

func (w *BackupWatch) forgetLogs(known *watchedTopic) {
	for _, l := range known.logs {
		w.follow(l, nil)
	}
	known.logs = nil
}

// follow moves the watch of a log to another partition, which may be nil.
func (w *BackupWatch) follow(l *watchedLog, p *commitlog.Partition) {
	if l.partition == p {
		return
	}
	if l.partition != nil {
		l.partition.Unwatch(w.woken)
	}
	l.partition = p
	if p != nil {
		p.Watch(w.woken)
	}
}

// Collect adds the changes to a result. With confirms, it asks the metadata store and all leaders.
func (w *BackupWatch) Collect(ctx context.Context, confirms bool, into *backup.Changes) error {
	if confirms {
		stored, err := unservedTopics(ctx, w.backups.topics, w.backups.metadata)
		if err != nil {
			return err
		}
		w.reportUnserved(stored, into)
	}
	w.collectTopics(ctx, into)
	w.collectLogs(ctx, confirms, into)
	if w.withLogs { // the settings must not be older than the records
		w.collectTopics(ctx, into)
	}
	return nil
}

// reportUnserved describes stored topics with an error. They do not count as gone until the store is read again.
func (w *BackupWatch) reportUnserved(stored []catalog.Topic, into *backup.Changes) {
	w.version = 0
	clear(w.unserved)
	for _, meta := range stored {
		if w.topics[meta.ID] != nil {
			w.forget(meta.ID)
		}
		w.topics[meta.ID] = &watchedTopic{}
		w.unserved[meta.ID] = meta
		into.Topics = append(into.Topics, backup.ChangedTopic{Topic: backup.Topic{Name: meta.Name, ID: meta.ID}, Error: errUnserved(meta.Name).What})
	}
}

// topicVersion is what the description of a topic depends on.
type topicVersion struct {
	stored       int64
	transactions bool
}

func (w *BackupWatch) collectTopics(ctx context.Context, into *backup.Changes) {
	version := w.backups.topics.Version() + 1
	if version == w.version {
		return
	}
	w.version = version
	gone := maps.Clone(w.topics)
	for _, t := range w.backups.topics.Stored() {
		delete(gone, t.Meta.ID)
		if stored, ok := w.unserved[t.Meta.ID]; !ok || t.Meta.Version >= stored.Version {
			delete(w.unserved, t.Meta.ID)
			w.collectTopic(ctx, t, into)
		}
	}
	for id := range gone {
		if _, isUnserved := w.unserved[id]; !isUnserved {
			w.forget(id)
			into.GoneTopics = append(into.GoneTopics, id)
		}
	}
}

func (w *BackupWatch) collectTopic(ctx context.Context, t *Topic, into *backup.Changes) {
	known := w.topics[t.Meta.ID]
	if known == nil {
		known = &watchedTopic{}
		w.topics[t.Meta.ID] = known
	}
	known.topic = t
	version := topicVersion{int64(t.Meta.Version), t.UsesTransactions()}
	if known.described == version {
		return
	}
	known.described = version
	d := backup.ChangedTopic{Topic: w.backups.describe(ctx, t), IsRestoring: t.Set.Restoring, WasRestored: t.Meta.Origin != "", Copy: t.Meta.Mirror.Describe()}
	d.Attached = t.IsAttached()
	d.Logs = nil
	into.Topics = append(into.Topics, d)
	if !w.withLogs || d.Attached || d.IsRestoring {
		w.forgetLogs(known)
		return
	}
	for len(known.logs) < int(t.Meta.Partitions) {
		known.logs = append(known.logs, &watchedLog{})
	}
	for _, l := range known.logs { // the descriptions of logs depend on the settings
		l.isNew = true
	}
}

func (w *BackupWatch) collectLogs(ctx context.Context, confirms bool, into *backup.Changes) {
	now := time.Now()
	var results []*backup.ChangedLog
	var tasks errgroup.Group
	tasks.SetLimit(refreshAtOnce)
	for _, known := range w.topics {
		for id, l := range known.logs {
			refreshes := confirms || !now.Before(l.dueAt)
			if !refreshes && !l.isNew && !l.mayDiffer(known.topic, partition.ID(id)) {
				continue
			}
			result := &backup.ChangedLog{Partition: partition.ID(id)}
			results = append(results, result)
			tasks.Go(func() error {
				w.collectLog(ctx, known.topic, l, refreshes, result)
				return nil
			})
		}
	}
	_ = tasks.Wait() // no task fails
	for _, result := range slices.DeleteFunc(results, func(l *backup.ChangedLog) bool { return l.TopicID == "" }) {
		into.Logs = append(into.Logs, *result)
	}
}

// mayDiffer does no I/O. A log with a failure waits until it is due.
func (l *watchedLog) mayDiffer(t *Topic, id partition.ID) bool {
	if l.failure != "" {
		return false
	}
	p, _ := t.Open(id)
	return p == nil || p != l.partition || p.Down() != nil || t.extentOf(p) != l.extent
}

func (t *Topic) extentOf(p *commitlog.Partition) logExtent {
	e := logExtent{start: p.Log().LogStart(), end: p.HighWatermark(), stable: p.ReadBound(), epoch: t.lossEpoch(p)}
	if p.HasRemovals() {
		e.removals = p.Removed().Version()
	}
	return e
}

// collectLog describes a log, and sets the topic id of the result if that differs from the last one.
func (w *BackupWatch) collectLog(ctx context.Context, t *Topic, l *watchedLog, refreshes bool, result *backup.ChangedLog) {
	begin := time.Now()
	before := *l
	err := w.describeLog(ctx, t, l, refreshes, result)
	l.isNew = false
	l.failure = ""
	switch {
	case err != nil:
		l.failure = errcode.From(err, errcode.StorageUnavailable).What
		l.dueAt = time.Now().Add(describeShare * min(time.Since(begin), describeTime)) // schedules have a longer deadline
		*result = backup.ChangedLog{Partition: result.Partition, Error: l.failure}
	case before.dueAt.IsZero(): // the logs of a full result must not become due together
		l.dueAt = begin.Add(refreshEvery/2 + rand.N(refreshEvery))
	case refreshes:
		l.dueAt = begin.Add(refreshEvery)
	}
	if before.isNew || l.failure != before.failure || l.trimmed != before.trimmed || err == nil && l.extent != before.extent {
		result.TopicID = t.Meta.ID
	}
}

func (w *BackupWatch) describeLog(ctx context.Context, t *Topic, l *watchedLog, refreshes bool, result *backup.ChangedLog) (err error) {
	ctx, cancel := context.WithTimeout(ctx, describeTime)
	defer cancel()
	p, fault := t.Open(result.Partition)
	if fault == nil && p != nil {
		fault = p.Down()
	}
	if fault == nil && (refreshes || p == nil) {
		p, fault = t.present(ctx, result.Partition)
	}
	if fault != nil {
		return fault
	}
	w.follow(l, p)
	l.extent = t.extentOf(p) // first, so that the next call notices any later change
	removed := removedIn(p)
	result.Log, err = t.describeLog(ctx, p)
	if err == nil {
		err = w.backups.addNote(ctx, t, p, &result.Log)
	}
	if err == nil && result.Start != l.trimmed {
		err = w.explainStart(ctx, t, l, result)
	}
	result.Removed = removed
	result.Stable = max(min(p.ReadBound(), result.End), result.Start)
	result.Bytes = p.Log().Stats().Bytes
	var isKnown bool
	result.Truncations, isKnown = t.Truncations(result.Partition)
	if err == nil && !isKnown {
		return errors.New("its leader epochs cannot be read")
	}
	return err
}

// explainStart asks the leader whether a log has its new start because of a trim, or because files are missing.
func (w *BackupWatch) explainStart(ctx context.Context, t *Topic, l *watchedLog, result *backup.ChangedLog) error {
	found, err := w.backups.askProgress(ctx, t, l.partition)
	result.HasLostStart = found.HasLostStart
	if err == nil && !found.HasLostStart {
		l.trimmed = result.Start
	}
	return err
}
