// Package derived has the life cycle of the state that a replica derives from its log. Packages dedup and txnstate define
// such states, and package commitlog reports each change of the log to them.
//
//   - Rebuild: a Keeper builds a missing state in the background, from the newest checkpoint and the batches after it.
//   - Checkpoint: two files are written in turn, so that one remains after a crash, and usually after a truncation. The
//     log is the only authority, so a checkpoint is used only if the log still has its last batch.
//   - Truncation: the Keeper drops the state, and ignores the result of a rebuild that began earlier.
//   - Eviction: before a trim, retention or tiering deletes local records, Evicted saves what later rebuilds need.
package derived
