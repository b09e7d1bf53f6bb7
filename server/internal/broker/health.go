package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// Problem is something on one broker that needs an operator.
type Problem = answer.Problem

// The kinds of problems.
const (
	problemDiskFull       = "disk_full"
	problemDiskFrozen     = "disk_frozen"
	problemDiskFailed     = "disk_failed"
	problemDiskSlow       = "disk_slow"
	problemMissingFiles   = "missing_files"
	problemReplica        = "offline_replicas"
	problemInDoubt        = "restored_logs"
	problemRefusing       = "refusing_partitions"
	problemQuarantine     = "quarantined_logs"
	problemNoTopic        = "logs_without_topic"
	problemUnreachable    = "unreachable"
	problemMetadataLost   = "metadata_lost"
	problemCopy           = "metadata_copy_unsaved"
	problemBackend        = "metadata_warning"
	problemBridge         = "stalled_bridges"
	problemGivenUp        = "given_up_records"
	problemUnconfirmed    = tiercatalog.ProblemUnconfirmed
	problemMoves          = "stalled_moves"
	problemMovedAway      = "moved_logs"
	problemPartitioner    = "missing_partitioners"
	problemMovedKeys      = "disagreeing_partitioners"
	problemStore          = "missing_stores"
	problemOutdated       = "outdated_plugins"
	problemOpenStore      = "metadata_open"
	problemCertificate    = "expiring_certificates"
	problemRestoring      = "unfinished_restores"
	problemCleaner        = "uncleaned_logs"
	problemLimits         = "stream_limits"
	problemStuck          = "stuck_schedules"
	problemDropped        = "dropped_schedules"
	problemSource         = "stalled_sources"
	problemSourceGap      = "source_gaps"
	problemNoTransactions = "refused_transactions"
	problemOpenLimit      = "transaction_limit"
	problemForming        = "awaited_brokers"
	problemEarly          = "early_topics"
	problemDefaults       = "default_replicas"
	problemDiscarded      = "discarded_logs"
	problemMonitoring     = "monitoring" // only a note
)

// ProblemAccess is the kind of problems with logins.
const ProblemAccess = "access"

// ProblemKinds returns all kinds of problems.
func ProblemKinds() []string {
	return slices.Concat([]string{problemDiskFull, problemDiskFrozen, problemDiskFailed, problemDiskSlow, problemMissingFiles, problemReplica, problemInDoubt,
		problemRefusing, problemQuarantine, problemNoTopic, problemUnreachable, problemMetadataLost, problemCopy,
		problemBackend, problemBridge, problemGivenUp, problemUnconfirmed, problemMoves, problemMovedAway,
		problemPartitioner, problemMovedKeys, problemStore, problemOutdated, problemCertificate,
		problemOpenStore, problemRestoring, problemCleaner, problemLimits,
		problemStuck, problemDropped, problemOpenLimit, problemForming, problemEarly, problemDefaults, problemMemory, ProblemAccess,
	}, tiercatalog.ProblemKinds(), []string{problemDiscarded, problemSource, problemSourceGap, problemRepublishPaused, problemRepublishDropped})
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
	Memory                  Memory
	Sources                 struct{ Stalled, Full, Gaps []string } // of streams
	ServedMonitoring        bool                                   // a client gets the requests of NATS's monitoring tools instead of the server
	OpenStoreIsNote         bool                                   // it endangers no users yet
}

// HealthCheck finds the problems that need an operator.
type HealthCheck struct {
	topics   *Table
	peers    *Peers
	plugins  *Plugins
	pool     *pluginpool.Pool
	called   *keyplacement.Set
	data     *datadir.Dir
	cleaner  *cleaner.Cleaner
	creation func() Creation
	tiering  *tiercatalog.Tiering

	reported atomic.Pointer[Reported]
}

// Report replaces the problems that other parts of the server have found.
func (hc *HealthCheck) Report(r Reported) { hc.reported.Store(&r) }

// findings collects the Health of one broker.
type findings struct {
	broker int32
	health Health
}

// add adds one problem for all cases of a kind, if there are any.
func (f *findings) add(kind string, failed bool, all []string, fix string) {
	if len(all) == 0 {
		return
	}
	what := all[0]
	if len(all) > 1 {
		what += fmt.Sprintf(" (and %d more)", len(all)-1)
	}
	f.health.Problems = append(f.health.Problems, Problem{Kind: kind, Broker: f.broker, Count: len(all), Failed: failed, What: errcode.Clean(what), Fix: fix})
}

func (f *findings) addError(kind string, failed bool, err error, fix string) {
	if err != nil {
		f.add(kind, failed, []string{err.Error()}, fix)
	}
}

func (f *findings) addReported(r *Reported) {
	f.add(problemBridge, true, r.StalledBridges, "it is retried automatically; trunkline bridge info says more")
	f.add(problemSource, true, r.Sources.Stalled, "it is retried automatically; see docs/reference/stream-flows.md")
	f.add(problemSource, false, r.Sources.Full, "consume or purge the stream, or raise its limits, before the origin deletes the messages")
	f.add(problemSourceGap, false, r.Sources.Gaps, "this is shown for a day; see docs/reference/stream-flows.md")
	f.add(problemGivenUp, false, r.GivenUp, "trunkline doctor names the dead letters")
	f.add(problemCertificate, len(r.Expired) > 0, slices.Concat(r.Expired, r.Expiring), "replace the file; see docs/guides/tls.md")
	if w := r.OpenStore; r.OpenStoreIsNote {
		f.health.Notes = append(f.health.Notes, Problem{Kind: problemOpenStore, Broker: f.broker, Count: 1, What: w.What, Fix: w.Fix})
	} else if w.What != "" {
		f.add(problemOpenStore, false, []string{w.What}, w.Fix)
	}
	if r.ServedMonitoring {
		f.health.Notes = append(f.health.Notes, Problem{Kind: problemMonitoring, Broker: f.broker, Count: 1,
			What: "a client subscribes to the $SYS requests of NATS's monitoring tools, so the server may not answer them",
			Fix:  "end that subscription unless the client answers them; /connz?subs=true on the HTTP port names it"})
	}
	for _, w := range r.Metadata {
		f.add(problemBackend, false, []string{w.What}, w.Fix)
	}
	for _, w := range r.Access {
		f.add(ProblemAccess, false, []string{w.What}, w.Fix)
	}
}

// Own examines this broker. It calls no other process.
func (hc *HealthCheck) Own() Health {
	f := &findings{broker: int32(hc.data.BrokerID)}
	hc.examineDisk(f)
	hc.noteDevelopment(f)
	if r := hc.reported.Load(); r != nil {
		f.addReported(r)
		hc.examineMemory(f, r.Memory)
	}
	f.add(problemCleaner, false, hc.cleaner.Problems(), "it is retried automatically, and the log grows meanwhile; see docs/reference/compaction.md")
	f.add(problemLimits, true, hc.failedLimits(), "it is retried automatically; check the disk")
	hc.addSchedules(f)
	hc.addRepublishing(f)
	hc.examineTransactions(f)
	hc.noteEndedTransactions(f)
	hc.tiering.Examine(hc.peers.serverFlag(), f.add)
	missing, disagreeing := hc.called.Problems()
	f.add(problemPartitioner, true, missing,
		"install and configure it there and run trunkline plugin reload, or alter the topic to another partitioner with accept_reorder=true")
	f.add(problemMovedKeys, true, disagreeing,
		"restore its file and configuration there, as the brokers that work have them, and run trunkline plugin reload; "+
			"or let the keys move: trunkline topic alter NAME --set accept_reorder=true"+hc.peers.serverFlag())
	state, joined := hc.peers.State()
	if !joined || state.Controller == hc.peers.id() {
		f.add(problemRestoring, false, hc.unfinishedRestores(), errRestoring("").Hint)
	}
	if joined {
		hc.examineCluster(f, state)
	}
	return f.health
}

func (hc *HealthCheck) examineDisk(f *findings) {
	disk := hc.pool.Healthy()
	switch _, full := errors.AsType[*logio.FullError](disk); {
	case full:
		f.addError(problemDiskFull, true, disk, "add space, or delete other files on that disk")
	case errors.Is(disk, logdir.ErrFrozen):
		f.addError(problemDiskFrozen, true, disk, "unfreeze or repair the disk, or stop the broker")
	default:
		f.addError(problemDiskFailed, true, disk, "check the disk; the broker's log has details")
	}
	if !errors.Is(disk, logdir.ErrFrozen) { // otherwise reading may block
		f.add(problemMissingFiles, true, hc.missingFiles(), "stop the server and put the files back; if they are lost, see docs/guides/troubleshoot.md")
		f.add(problemQuarantine, false, describe(hc.data.Quarantined(), "%s in the data directory is a log that was set aside"),
			"trunkline log repair copies its valid records; delete it if its partition works and has them")
		f.add(problemDiscarded, false, describe(hc.data.Discarded(), "%s in the data directory has logs that a takeover or release has set aside"),
			"they may be the last copy of their records; save these with trunkline log dump before you delete the folder")
		f.add(problemOutdated, false, hc.pool.Outdated(),
			"run trunkline plugin reload with --all, or undo the change; a partitioner's configuration needs --accept-reorder if its topics "+
				"have records, and other changes also take effect when the broker restarts")
		withoutTopic, movedAway := hc.strayLogs()
		f.add(problemMovedAway, false, describe(movedAway, "%s in the data directory is an old replica of a partition that is on other brokers"),
			"delete it if the partition works and has its records")
		f.add(problemNoTopic, false, describe(withoutTopic, "%s in the data directory has records, but no topic"),
			"to use them, move the topic's directories to adopt, and run trunkline topic create NAME --set adopt=true, "+
				"after renaming them if that topic exists; otherwise delete them")
	}
}

func (hc *HealthCheck) examineCluster(f *findings, state ClusterState) {
	f.add(problemStore, false, hc.missingStores(),
		"install and configure it there and run trunkline plugin reload; until then the broker gets no partitions that use that storage plugin")
	replicas := hc.peers.cluster.Replicas().Trouble()
	f.health.Lagging = replicas.Lagging
	f.add(problemRefusing, true, replicas.Refusing, "start the brokers that are down, and look at the disks and logs of the others")
	f.add(problemReplica, false, replicas.Offline, "it is retried automatically; if this persists, check the disk and the broker's log")
	f.add(problemInDoubt, true, hc.inDoubt(),
		"put the newest data directory back if there is one; then trunkline cluster elect --unclean continues with what it has")
	f.add(problemMoves, false, state.Stalled, "trunkline cluster moves lists them")
	f.addError(problemUnreachable, true, state.Unreachable, "check its advertise address, its cluster.secret_file and the firewall")
	if state.LacksBrokers {
		f.addError(problemForming, true, state.Forming,
			"no topic can be created meanwhile; start the other brokers, or restart this one with a lower cluster.size")
	}
	hc.examineSpeed(f, state)
	hc.examineEarly(f, state)
	hc.examineDefaults(f, state)
	if state.Lost {
		f.addError(problemMetadataLost, true, state.Away,
			"meanwhile publishing and reading continue; a broker that stops cannot start again until the metadata is recovered")
	}
	if err := hc.peers.cluster.Copies().Unsaved(); err != nil {
		f.add(problemCopy, false, []string{"its copy of the metadata is out of date: " + err.Error()}, "check the disk")
	}
	if hc.peers.RetentionPaused() {
		f.add(problemUnconfirmed, false,
			[]string{"retention is paused, because the metadata was recovered without the changes of some brokers, and may have old settings; " +
				"deleted topics and users, old passwords and revoked access rules may be back"},
			"check the topics and their settings, the users and the access rules, then run trunkline cluster confirm")
	}
}

func describe(names []string, format string) []string {
	for i, name := range names {
		names[i] = fmt.Sprintf(format, name)
	}
	return names
}

// missingFiles describes the files that logs without other replicas have lost.
func (hc *HealthCheck) missingFiles() (all []string) {
	for _, t := range hc.topics.withInternal() {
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
func (hc *HealthCheck) inDoubt() (all []string) {
	for _, t := range hc.topics.withInternal() {
		for id := range t.partitions {
			if a, _ := t.Assignment(id); a.IsInDoubt() && a.Leader == hc.peers.id() {
				all = append(all, fmt.Sprintf("%s/%d is offline: %v", t.Meta.Name, id, errInDoubt(t.name(id))))
			}
		}
	}
	slices.Sort(all)
	return all
}

// strayLogs returns the paths of logs with records that belong to no partition of a topic, and of those that have moved
// to other brokers. These are left after a restore.
func (hc *HealthCheck) strayLogs() (withoutTopic, movedAway []string) {
	data := hc.data
	logs, _ := data.Logs() // the store reports why it cannot use the directory
	topics := make(map[string]*Topic)
	for _, t := range hc.topics.withDeleted() {
		if other := topics[t.Meta.Name]; other == nil || t.Meta.Partitions > other.Meta.Partitions {
			topics[t.Meta.Name] = t
		}
		topics[datadir.Alias(t.Meta.Name, t.Meta.ID)] = t
	}
	for _, l := range logs {
		if t := topics[l.Topic]; t == nil || int32(l.Partition) >= t.Meta.Partitions {
			if !data.IsEmpty(l) {
				withoutTopic = append(withoutTopic, l.Path)
			}
		} else if a, ok := t.Assignment(int(l.Partition)); ok && !slices.Contains(a.Replicas, hc.peers.id()) &&
			!slices.Contains(a.Removed, hc.peers.id()) && !data.IsEmpty(l) {
			movedAway = append(movedAway, l.Path)
		}
	}
	return append(withoutTopic, data.Adoptable()...), movedAway
}

// Cluster returns the Health of all brokers that answer in time, ordered by broker.
func (hc *HealthCheck) Cluster(ctx context.Context) (all Health) {
	all = hc.Own()
	for _, h := range askOthers(ctx, hc.peers, callHealth, call.NoArgs{}) {
		all.Problems = append(all.Problems, h.Problems...)
		all.Lagging = append(all.Lagging, h.Lagging...)
	}
	slices.SortStableFunc(all.Problems, func(a, b Problem) int { return int(a.Broker - b.Broker) })
	return all
}

// missingStores describes the stores of topics that this broker cannot run.
func (hc *HealthCheck) missingStores() (all []string) {
	usable := hc.plugins.Usable()
	for _, t := range hc.topics.All() {
		if name := pluginpool.KindStorage + "/" + t.Meta.Store(); !slices.Contains(usable, name) {
			all = append(all, fmt.Sprintf("%s of topic %s is missing or does not start", name, t.Meta.Name))
		}
	}
	slices.Sort(all)
	return all
}

func (hc *HealthCheck) failedLimits() (all []string) {
	for _, t := range hc.topics.withInternal() {
		for p := range t.open() {
			if err := p.LimitsFailed(); err != nil {
				all = append(all, err.Error())
			}
		}
	}
	slices.Sort(all)
	return all
}

func (hc *HealthCheck) unfinishedRestores() (all []string) {
	for _, t := range hc.topics.Stored() {
		if t.Set.Restoring {
			all = append(all, errRestoring(t.Meta.Name).What)
		}
	}
	slices.Sort(all)
	return all
}
