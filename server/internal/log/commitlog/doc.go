// Package commitlog runs one partition of a topic. It collects the records of many connections into batches, adds one
// write group at a time to the log, reports the outcomes in order, and wakes readers when the high watermark moves.
//
// Each partition has one writer goroutine, from Open to Close. There is no delay to collect more records: a write group
// contains the records that arrived during the previous sync. If the writer is idle, a publisher can write one write
// group itself (carry.go).
//
// Writing and completing are two steps. Write groups stay in flight until package replica reports that they are
// committed. With a single replica that is the case as soon as they are synced.
//
// A Partition stays the same object when its leader changes. Its route says whether write groups are written here or
// forwarded.
//
// # The path of a record
//
//  1. Partition.Publish or Produce (gather.go) adds it to the pending write group of the writeQueue (queue.go).
//  2. The writer (commit.go) takes that write group, and looks at the route (dispatch.go). If another broker leads, it
//     sends the write group there (forward.go).
//  3. Partition.write (commit.go) lets the Deduplicator and streamRules remove requests, and appends the others.
//  4. The Replica (replica.go) passes the append and the fetches of followers to the state machine.
//  5. When that commits the record, the watermark rises, inFlight reports the outcome (inflight.go), and the watchers
//     wake readers.
//
// # Features
//
// Transactions, streamRules and Tiering each own their state, and have no pointer to the Partition. They build on the core
// (core.go), and get everything else as single parts or functions. newPartition shows what each part needs of the others,
// and features_test.go runs each feature without a Partition. The Fetcher combines the features for readers.
//
// # Derived state
//
// derivedState (derived.go) owns the trackers of producers and transactions. Code that appends to the log, truncates it or
// evicts records reports that to derivedState, and not to a single tracker.
//
// # Duplicates and conditions
//
// Before a write, the Deduplicator checks the conditions of records (conditions.go): duplicates by id,
// and JetStream's expectations. ids.go checks the sequence numbers of idempotent producers. Each replica has
// a dedup.Tracker with the recent ids and batches, which sees every append and saves a snapshot at each roll. After a
// start or a truncation, it rebuilds them from the newest snapshot that matches the log, and the batches after it.
//
// The records of an atomic batch (atomic.go) join one write group together, and pass or fail their checks together. The
// single records of a write group are one batch with one checksum, so neither a crash nor a failover divides them.
//
// # Transactions
//
// Each replica has a txnstate.Tracker, against which the writer checks numbered batches and markers (transactions.go).
// The leader shows the hidden offsets, then the stable offset, then the high watermark, and reports all three together
// to other brokers (stable.go, forward.go). Fetches copy only around aborted batches (aborted.go).
//
// # Tiered partitions
//
// Each leadership has a tieredLog, which readers get instead of the local log (tieredlog.go), and a goroutine that makes
// the steps of package tier (tiering.go).
//
// # Reads at a follower
//
// The leader reports the bounds, and this broker's replica supplies the batches where it can (owncopy.go). Each read checks
// the epoch and the cuts of the log before and afterwards, because a former leader's log may have other records.
//
// # Large batches are not copied
//
// Batches of 512 KiB or more are written from the memory of their requests (parts.go). They are copied if the
// partition would keep more than 32 MiB of requests, as a stalled one would.
//
// # Records leave the middle of a stream
//
// At the leader, streamRules (streamrules.go) gets each written record and decides what the limits remove. Readers see these
// offsets in Partition.Removed together with the high watermark (removed.go). Other brokers get a copy with each answer
// of the leader. Every two seconds streamRules stores the set with the rules and the end of the log (streamrules_loop.go),
// so a later leader finds the newer removals again by a replay. A deletion or a change of the rules does not follow
// from the log. It is stored before the next record, and followers store it before their fetches count
// (replication/removals.go). Gets and refused expectations wait until what they have seen is committed
// (streamrules_answer.go). log/recordindex reads one record with one small read (points.go). A record in the log for each removal was
// rejected, because sequences would differ from JetStream's. The stored note also has the markers that are not written
// yet, and the times of arrival where timestamps differ from the clock (limits/arrival.go). A batch with message ids
// and old timestamps has its arrival as its base timestamp, from which a rebuild counts their window.
//
// streamRules also writes the due messages of schedules (streamrules_schedules.go). Each has the condition that its turn is
// still open, so the writer decides between it and a cancellation. Package schedule has the overview.
//
// # Lock order
//
//   - writeQueue.mu → watermark.mu → logdir.Log.mu or stream.Log.mu
//   - core.writeMu, held during changes of the log → cleaning.saveMu → inFlight.mu, which guards the state machine →
//     replication.driver.mu, derived.Keeper.mu, watermark.mu or watchers.mu
//   - logdir.activeUse.rewriteMu → core.writeMu → inventory.mu, watermark.mu or removal.Store.fileMu →
//     removal.Set.mu
//   - core.writeMu → derivedState.summaryMu → inFlight.mu, derived.Evicted.mu or dedup.State.tableMu →
//     txnstate.Tracker.mu
//   - watermark.mu → txnstate.Tracker.mu → derived.Keeper.mu or removal.Set.mu
//   - watchers.mu → Changes.mu, or remote.Log.mu → removal.Set.mu or peer.Mesh.mu
//   - any lock → those of package runningsum
//   - inventory.mu → Backlog.mu, which is a leaf lock like Republishing.mu
//
// # Terms
//
//   - exact stream: a stream whose records can leave the middle of its log
//   - inventory: the messages that a stream has in one partition, as far as its limits need them
//   - loan: a part of a connection's memory limit that a stalled partition uses for a write group
//   - numbered batch: a batch with the id, epoch and sequence number of an idempotent producer
package commitlog
