package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// Problem is something on one broker that needs an operator.
type Problem = answer.Problem

// The kinds of problems.
const (
	problemDiskFull     = "disk_full"
	problemDiskFrozen   = "disk_frozen"
	problemDiskFailed   = "disk_failed"
	problemMissingFiles = "missing_files"
	problemReplica      = "offline_replicas"
	problemInDoubt      = "restored_logs"
	problemRefusing     = "refusing_partitions"
	problemQuarantine   = "quarantined_logs"
	problemNoTopic      = "logs_without_topic"
	problemUnreachable  = "unreachable"
	problemMetadataLost = "metadata_lost"
	problemCopy         = "metadata_copy_unsaved"
	problemBackend      = "metadata_warning"
	problemBridge       = "stalled_bridges"
	problemGivenUp      = "given_up_records"
	problemUnconfirmed  = "unconfirmed_settings"
	problemMoves        = "stalled_moves"
	problemMovedAway    = "moved_logs"
	problemPartitioner  = "missing_partitioners"
	problemMovedKeys    = "disagreeing_partitioners"
	problemStore        = "missing_stores"
	problemOutdated     = "outdated_plugins"
	problemOpenStore    = "metadata_open"
	problemCertificate  = "expiring_certificates"
	problemRestoring    = "unfinished_restores"
	problemCleaner      = "uncleaned_logs"
	problemLimits       = "stream_limits"
)

// ProblemAccess is the kind of problems with logins.
const ProblemAccess = "access"

// ProblemKinds returns all kinds of problems.
func ProblemKinds() []string {
	return []string{problemDiskFull, problemDiskFrozen, problemDiskFailed, problemMissingFiles, problemReplica, problemInDoubt, problemRefusing,
		problemQuarantine, problemNoTopic, problemUnreachable, problemMetadataLost, problemCopy, problemBackend, problemBridge, problemGivenUp, problemUnconfirmed, problemMoves, problemMovedAway,
		problemPartitioner, problemMovedKeys, problemStore, problemOutdated, problemCertificate, problemOpenStore, problemRestoring, problemCleaner, problemLimits, ProblemAccess}
}

// Health is what only a broker itself can see.
type Health struct {
	Problems []Problem         `json:"problems"`
	Notes    []Problem         `json:"-"`       // need no action yet
	Lagging  []replication.Lag `json:"lagging"` // of the partitions that it leads
}

// Reported describes the problems that other parts of the server have found.
type Reported struct {
	StalledBridges, GivenUp []string
	Expiring, Expired       []string // files with certificates
	Metadata                []metadata.Warning
	Access                  []metadata.Warning // about logins
	OpenStore               metadata.Warning   // zero: the metadata store needs credentials
	OpenStoreIsNote         bool               // it endangers no users yet
}

// Report replaces them.
func (b *Broker) Report(r Reported) { b.reported.Store(&r) }

// Health examines this broker. It calls no other process.
func (b *Broker) Health() (h Health) {
	add := func(kind string, failed bool, all []string, fix string) {
		if len(all) == 0 {
			return
		}
		what := all[0]
		if len(all) > 1 {
			what += fmt.Sprintf(" (and %d more)", len(all)-1)
		}
		h.Problems = append(h.Problems, Problem{Kind: kind, Broker: int32(b.opt.Plugins.Data.BrokerID), Count: len(all), Failed: failed, What: errcode.Clean(what), Fix: fix})
	}
	addError := func(kind string, failed bool, err error, fix string) {
		if err != nil {
			add(kind, failed, []string{err.Error()}, fix)
		}
	}
	disk := b.plugins.Healthy()
	switch _, full := errors.AsType[*logio.FullError](disk); {
	case full:
		addError(problemDiskFull, true, disk, "add space, or delete other files on that disk")
	case errors.Is(disk, logdir.ErrFrozen):
		addError(problemDiskFrozen, true, disk, "thaw or repair the disk, or stop the broker")
	default:
		addError(problemDiskFailed, true, disk, "check the disk; the broker's log says more")
	}
	if !errors.Is(disk, logdir.ErrFrozen) { // otherwise reading may block
		add(problemMissingFiles, true, b.missingFiles(), "stop the server and put the files back; for the ways without them, see docs/troubleshoot.md")
		add(problemQuarantine, false, describe(b.opt.Plugins.Data.Quarantined(), "%s in the data directory is a log that was set aside"),
			"trunkline log repair copies its valid records; delete it if its partition works and has them")
		add(problemOutdated, false, b.plugins.Outdated(), "run trunkline plugin reload with --all, or undo the change; the next start of the broker takes it")
		withoutTopic, movedAway := b.strayLogs()
		add(problemMovedAway, false, describe(movedAway, "%s in the data directory is an old copy of a partition that is on other brokers"),
			"delete it if the partition works and has its records")
		add(problemNoTopic, false, describe(withoutTopic, "%s in the data directory has records, but no topic"),
			"to use them, move the topic's directories to adopt, and run trunkline topic create NAME --set adopt=true, "+
				"after renaming them if that topic exists; otherwise delete them")
	}
	if r := b.reported.Load(); r != nil {
		add(problemBridge, true, r.StalledBridges, "it is retried by itself; trunkline bridge info says more")
		add(problemGivenUp, false, r.GivenUp, "trunkline doctor names the dead letters")
		add(problemCertificate, len(r.Expired) > 0, slices.Concat(r.Expired, r.Expiring), "replace the file and send the server HUP; see docs/tls.md")
		if w := r.OpenStore; r.OpenStoreIsNote {
			h.Notes = append(h.Notes, Problem{Kind: problemOpenStore, Broker: int32(b.opt.Plugins.Data.BrokerID), Count: 1, What: w.What, Fix: w.Fix})
		} else if w.What != "" {
			add(problemOpenStore, false, []string{w.What}, w.Fix)
		}
		for _, w := range r.Metadata {
			add(problemBackend, false, []string{w.What}, w.Fix)
		}
		for _, w := range r.Access {
			add(ProblemAccess, false, []string{w.What}, w.Fix)
		}
	}
	add(problemCleaner, false, b.opt.Cleaner.Problems(), "it is retried by itself, and the log grows meanwhile; see docs/compaction.md")
	add(problemLimits, true, b.failedLimits(), "it is retried by itself; check the disk")
	missing, disagreeing := b.called.Problems()
	add(problemPartitioner, true, missing, "install and configure it there and run trunkline plugin reload, or alter the topic to another partitioner with accept_reorder=true")
	add(problemMovedKeys, true, disagreeing, "restore its file and configuration there, as the brokers that work have them, and run trunkline plugin reload; "+
		"or let the keys move: trunkline topic alter NAME --set accept_reorder=true"+calledHost{b}.Flag())
	state, joined := b.ClusterState()
	if !joined || state.Controller == b.ID() {
		add(problemRestoring, false, b.unfinishedRestores(), errRestoring("").Hint)
	}
	if !joined {
		return h
	}
	add(problemStore, false, b.missingStores(), "install and configure it there and run trunkline plugin reload; until then the broker gets no partitions on that store")
	replicas := b.opt.Cluster.Replicas().Trouble()
	h.Lagging = replicas.Lagging
	add(problemRefusing, true, replicas.Refusing, "start the brokers that are down, and look at the disks and logs of the others")
	add(problemReplica, false, replicas.Offline, "it is retried by itself; if this stays, check the disk and the broker's log")
	add(problemInDoubt, true, b.inDoubt(), "put the newest data directory back if there is one; then trunkline cluster elect --unclean continues with what it has")
	add(problemMoves, false, state.Stalled, "trunkline cluster moves lists them")
	addError(problemUnreachable, true, state.Unreachable, "check its advertise address, its cluster.secret_file and the firewall")
	if state.Lost {
		addError(problemMetadataLost, true, state.Away, "meanwhile publishing and reading go on; a broker that stops cannot start again before that")
	}
	if err := b.opt.Cluster.Copies().Unsaved(); err != nil {
		add(problemCopy, false, []string{"its copy of the metadata is out of date: " + err.Error()}, "check the disk")
	}
	if b.RetentionPaused() {
		add(problemUnconfirmed, false, []string{"retention is paused, because the metadata were recovered without the changes of some brokers, and may have old settings"},
			"check the settings of all topics, then run trunkline cluster confirm")
	}
	return h
}

func describe(names []string, format string) []string {
	for i, name := range names {
		names[i] = fmt.Sprintf(format, name)
	}
	return names
}

// missingFiles describes the files that logs without other replicas have lost.
func (b *Broker) missingFiles() (all []string) {
	for _, t := range b.allTopics() {
		for p := range t.open() {
			if missing := p.MissingFiles(); missing != nil {
				all = append(all, missing.Error())
			}
		}
		for id, fault := range t.faults {
			if l := t.lazyAt(id); l != nil {
				_, fault = l.now()
			}
			if fault != nil && errors.Is(fault, storage.ErrDataMissing) {
				all = append(all, fault.Text())
			}
		}
	}
	slices.SortFunc(all, strings.Compare)
	return all
}

// inDoubt describes the partitions whose only copy is on this broker and may lack records.
func (b *Broker) inDoubt() (all []string) {
	for _, t := range b.allTopics() {
		for id := range t.partitions {
			if a, _ := t.Assignment(id); a.IsInDoubt() && a.Leader == b.ID() {
				all = append(all, fmt.Sprintf("%s/%d is offline: %v", t.Meta.Name, id, errInDoubt(t.name(id))))
			}
		}
	}
	slices.Sort(all)
	return all
}

// strayLogs returns the paths of logs with records that belong to no partition of a topic, and of those that have moved
// to other brokers. These are left after a restore.
func (b *Broker) strayLogs() (withoutTopic, movedAway []string) {
	data := b.opt.Plugins.Data
	logs, _ := data.Logs() // the store reports why it cannot use the directory
	topics := make(map[string]*Topic)
	b.mu.RLock()
	for _, state := range b.ids {
		if t := state.newest.Load(); topics[t.Meta.Name] == nil || t.Meta.Partitions > topics[t.Meta.Name].Meta.Partitions {
			topics[t.Meta.Name] = t
		}
	}
	b.mu.RUnlock()
	for _, l := range logs {
		if t := topics[l.Topic]; t == nil || int32(l.Partition) >= t.Meta.Partitions {
			if !data.IsEmpty(l) {
				withoutTopic = append(withoutTopic, l.Path)
			}
		} else if a, ok := t.Assignment(int(l.Partition)); ok && !slices.Contains(a.Replicas, b.ID()) && !slices.Contains(a.Removed, b.ID()) && !data.IsEmpty(l) {
			movedAway = append(movedAway, l.Path)
		}
	}
	return append(withoutTopic, data.Adoptable()...), movedAway
}

// ClusterHealth returns the Health of all brokers that answer in time, ordered by broker.
func (b *Broker) ClusterHealth(ctx context.Context) (all Health) {
	all = b.Health()
	for _, h := range askOthers(ctx, b, callHealth, call.NoArgs{}) {
		all.Problems, all.Lagging = append(all.Problems, h.Problems...), append(all.Lagging, h.Lagging...)
	}
	slices.SortStableFunc(all.Problems, func(a, b Problem) int { return int(a.Broker - b.Broker) })
	return all
}

// RetentionPaused reports whether limits of age and size delete nothing, because their settings may be old ones.
func (b *Broker) RetentionPaused() bool {
	return b.opt.Cluster != nil && b.opt.Cluster.Copies().IsUnconfirmed()
}

// Confirm accepts the settings of a recovery, so that retention continues. It reports whether it was paused.
func (b *Broker) Confirm(ctx context.Context) (wasPaused bool, _ error) {
	if !b.RetentionPaused() {
		return false, nil
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return true, err
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	if err := catalog.Confirm(ctx, store); err != nil {
		return true, errcode.Wrap(errcode.MetadataUnavailable, err, "the confirmation could not be written to metadata"+because(err), "try again")
	}
	_ = b.opt.Cluster.Copies().Save(ctx) // it is retried
	return true, nil
}
