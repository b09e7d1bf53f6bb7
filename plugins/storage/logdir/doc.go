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
// A plain sync of a segment writes about 12 KiB besides the records. So only a smaller write group is written twice
// (method.go): to the journal while logs compete for the disk, and otherwise over filler. A larger one is written once,
// with a plain sync. These syncs take turns, and a write group grows until its turn (turn.go). A log that has the disk
// to itself never waits, and has bandwidth to spare, so it gets filler up to 64 KiB. The rule looks only at the size and
// at the disk.
//
// Two other ways to sync many segments were rejected. syncfs also waits for the data of other programs. Syncs through
// io_submit only move processor time to the kernel's threads. Neither raises the rate.
//
// # The journal
//
// A write group is written to its segment and to the journal, and only the journal is synced (journal.go). A checkpoint
// syncs the segments and empties one half of the journal, while the other half takes entries. That happens when a half
// is full, after 5 s, and before a log with entries is closed. So no entry outlives a truncation or deletion. At the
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
//   - filler: meaningless bytes beyond the end of a log, which later records overwrite; they make syncs faster
//   - turn: the right of a log to close its next write group, which only a few logs have at a time
//   - pinned file: a file of a store in memory: it exists only while a process has it open
package logdir
