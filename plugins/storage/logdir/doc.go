// Package logdir is the core's side of storage plugins that work with files. It receives open files from the plugin,
// writes, syncs and reads them, and keeps them when the plugin restarts. Records never pass through the plugin.
//
// A Dir is one log directory, and a Log is one partition in it. The Dir detects a failed disk with its canary, and
// stops all writes after a failure (fence). It also limits concurrent syncs and open files. The package checks sizes,
// inodes and batch headers before it uses a plugin's answer. It starts no process: the caller passes the plugin's
// client to Dir.Attach.
//
// plugins/storage/CONTRACT.md describes the rules between the core and the plugin.
//
// # Files disappear
//
// watch.go compares open logs with their directories every 3 s: those with new records, and 500 others in turn.
// Without its active segment a log goes offline and is opened again, which withdraws a replica. A missing closed
// segment is repaired like a damaged one.
//
// # A storage plugin dies
//
// plugins/host notices and calls logdir.Dir.Detach. Appends and reads continue on the open files; only a roll waits.
// logdir.Dir.Attach gives the files to the next process, which scans and cuts nothing. If the outcome of a call is
// unknown, the core kills the plugin and follows the same path.
//
// # How a write group becomes durable
//
// The disk commits all small write groups together: each is written to its segment and added to the journal, and one write
// and one sync make all waiting entries durable (journal.go, flush.go). That writes each byte twice, so a write group above
// JournalOptions.GroupMax goes only to its segment, with a sync of its own. The same happens while the journal is missing or
// full. A lone log gains from the journal too, because the sync of overwritten blocks needs no commit of the file system.
//
// Each log keeps its own writer goroutine, so that a log that waits for a plugin delays no other. The scheduler takes a tenth
// of the CPU time or less, and committing on the goroutine that reads the requests is no faster.
//
// Two other ways to sync many segments were rejected. syncfs also waits for the data of other programs. Syncs through
// io_submit only move processor time to the kernel's threads. Neither raises the rate.
//
// # The journal
//
// A checkpoint syncs the segments and empties one half of the journal, while the other half takes entries (checkpoint.go).
// That happens when a half is full or 30 s old, after 5 s without entries, and before a log with entries is closed. So no entry
// outlives a truncation or deletion. The journal grows if its checkpoints are costly (journalfile.go). At the
// start and after a fence, replay.go writes the entries to their segments before the store sees a log. Stores and
// replication need no rule for it.
//
// # A write or sync fails
//
// The log directory is fenced: all files are closed, the plugin is killed, and its successor recovers the logs from
// disk. After a second failure within ten minutes the directory stays offline until a restart. A full disk is
// different: the outcome is known, and publishing continues when there is room.
//
// # Lock order
//
//   - sharedJournal.fileMu, held during checkpoints and replays → Log.mu → sharedJournal.mu, busyLogs.mu, Dir.mu or Budget.mu
//   - sharedJournal.fileMu → replayer.mu
//   - activeUse.syncMu or sharedJournal.syncMu, held during a sync → only Dir.mu
//   - in package stream: Dir.mu → Log.mu
//
// # Terms
//
//   - note: the core's periodic report to a store: the end of the log, and index entries
//   - canary: a small file that the core syncs with the log, to notice a failed disk
//   - fence: stop all writes to a log directory after a failed write or sync, until the store has recovered it
//   - park: close the file of an idle log, to free its descriptor
//   - pinned file: a file of a store in memory: it exists only while a process has it open
package logdir
