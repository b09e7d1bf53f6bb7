// Package broker is one broker: it owns the plugins, the topics and their partitions. Connections look up topics here
// to publish and to read.
//
// Start starts everything and Close stops it in reverse order. Changes to topics (create, delete, alter, reconcile)
// happen one at a time, except that different topics are created and deleted concurrently. Look-ups never wait for them.
//
// # Parts
//
// Broker itself makes the changes: create.go, alter.go, grow.go, delete.go, and reconcile.go and follow.go for those
// that it finds in the metadata. Each other job has a type, and parts.go connects them:
//   - Table has the served topics, and topicStore the stored ones. A TopicSum keeps totals over a Table.
//   - Peers reaches the other brokers with the calls in calls.go. Levels says what all of them support.
//   - A new partition needs a plan (partitioners), brokers and directories (provisioner), and its log (opener).
//   - openQueue and lazyOpener open the partitions of existing topics.
//   - retention and Cleaning remove records in the background.
//   - Package tiercatalog manages tiered topics in the bucket, and tiering.go gives it what it needs of the broker.
//   - Groups, Restores, Seals and tiercatalog.Attachments request changes of topics, each through a small interface.
//   - Links has the roles towards other clusters, and the fence of a switchover. Mirrors keeps the copies (standby_handover.go).
//   - Users, Plugins, HealthCheck, Meter and Backups change no topic.
//
// # A partition cannot be opened
//
// The others are not affected. openQueue retries partitions that were never open; logdir/reopen.go and
// stream/reopen.go retry the others, after 1 s to 30 s. TOPIC INFO shows the reason.
//
// # Start
//
// The core locks the data directory, starts the plugins, reads the topics and accepts clients. Then it opens partitions
// in the background, first those that a request needs (lazy.go). reconcile.go makes the served topics
// match the metadata, at the start and after the metadata plugin was replaced.
//
// # Backups
//
// clients/cli/internal/backupcmd reads groups, then the ends of the logs (backup.go), then batches with FETCH. A restore
// creates ordinary topics that Table.Lookup hides (restore.go). Their stored settings have the key restoring.
// Batches take the path of PRODUCE, and the leader
// checks their offsets (record.KeepOffsets). Empty batches and a trim move a log to its start. Groups get their
// positions before the topics are served (coordinator/backup.go). Logs that the cleaner may change are read with their
// removed messages, and checked against its progress afterwards (backupcmd/cleaned.go).
//
// # What authorises a deletion
//
// A missing file, key or topic is never an order to delete. Each place that removes records needs a stored decision:
//   - the start of a log, by age or size (retention.go, streams/limits.go): the settings of the topic; not while
//     a recovery is unconfirmed
//   - the start of a log, on request (service/admin_offsets.go, streams/stream.go): TOPIC TRIM or a purge; the log stores its
//     new start first
//   - finished records of work queues and interest streams (streams/limits.go, finished.go): the acknowledgements of
//     all groups, which Coordinator.PrepareTrim stores first in every coordinator partition; on a full disk, those
//     in memory
//   - replaced records and old tombstones (log/compact/pass.go): the setting cleanup, and a committed later record with
//     the key; not while a recovery is unconfirmed
//   - messages of an exact stream (commitlog/streamrules.go, streams/remove.go): its stored rules, or a request that the
//     replica has stored in removed
//   - the bytes of removed messages (log/compact/pass.go): the removals that this replica has stored
//   - old entries of __groups (coordinator/statelog): a committed snapshot of the partition's groups after them
//   - the start of a follower's log (replication/follower.go): the start that the leader has stored by a trim, never
//     its first file; a follower that ends before the leader's first record begins again there (replica/follower.go)
//   - the removed messages of a follower (replication/removals.go): the removals that its leader has stored
//   - the end of a follower's log (commitlog/replica.go): a leader with a later epoch in the metadata; committed
//     records only after an unclean election
//   - the end of a log after a crash (filelog/cut.go): none is needed: only what a crash explains, and the bytes are
//     saved beside the log
//   - a damaged log, to quarantine (filelog/open.go): none is needed: it is moved, and only the operator deletes it
//   - a log that never had a record (filelog/open.go): the creation of another topic with its name
//   - a replica's log, to fetch it again (replication/open.go): its withdrawal in the metadata, while another replica
//     is in sync
//   - a replica's log, after a move (replication/move.go): its removal in the assignment, and in the broker's copy of
//     the metadata
//   - the logs of a topic (delete.go): a tombstone with the topic's id in the metadata
//   - local segments of a tiered topic (log/tier/evict.go): a manifest that lists their objects
//   - single objects (log/tier/sweep.go): a start after them in the manifest, or a commit that refuses their upload
//   - a log that lacks uploaded records (replication/tier.go, tiercatalog/recovery.go): an unclean election, or a takeover
//   - the local log of an attached topic (log/tier/commit.go): a manifest that continues the log
//   - the logs that a takeover or release gives up (delete.go): a tombstone; they are set aside, and not deleted
//   - the start of a restored log (restore.go): the setting restoring, and the start in the backup
//   - the objects of a tiered topic (tiercatalog/deletion.go): a deletion with its tier id in the metadata, and the present
//     token of its owner; not while a recovery is unconfirmed
//   - the logs of an unfinished creation or growth (create.go, provision.go, grow.go): the topic's state in the
//     metadata, in which they never took a record
//   - the start and the removed messages of a copy (mirror/log.go, mirror/standby/logs.go): the mirror in the topic's
//     metadata, and the start and removals of a source log that continues the copy; never a start that a standby's
//     source reports as a loss of files
//   - the deleted messages of a JetStream source (mirror/jetstreamdelete.go): that mirror, and the gaps in its source
//   - a copy in memory, to copy it again (mirror/standby/logs.go): that mirror, and a partition without records
//   - the same in a former primary (mirror/standby/handover.go): a handover whose starts show that the new primary had
//     those records, and has deleted them itself
//   - a kept copy whose name is needed (standby_kept.go): its stored mark, and a complete copy under another name
//   - a copied group or user (mirror/standby/state.go): the source's record of its deletion
//   - a log of __groups (trunkline group restore): the operator's command
//
// # Lock order
//
//   - Links.loading → Broker.changes, held during a change of topics → Table.mu or openQueue.mu, never both
//   - Broker.changes → unserved.mu → replication.Manager.mu
//
// # Terms
//
//   - creator: the broker that creates a topic or adds partitions to it; others continue its work only when it has ended
package broker
