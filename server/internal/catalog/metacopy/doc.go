// Package metacopy keeps a copy of the lasting metadata in a broker's data directory. With it the broker notices that
// the metadata store or its own directory has gone back in time, and a cluster rebuilds a store that was lost. The copy
// is a backup: no decision of a running cluster is read from it.
//
// Each directory has a mark in the store, see catalog.DirectoryMark. The broker advances it after it has read the store and
// before it saves the copy, which includes the mark's version. So a store with a lower version may lack changes that
// the copy has. The mark also names the last copy that was saved before. So a directory with an earlier one is itself
// out of date. Revisions cannot show either, because they mean nothing across a restore.
//
// # The cost of a change
//
// A watch delivers the changes (feed.go), and those up to an advance of the mark are appended to the file (file.go).
// The whole store is read only at the start, at the stop, and after an error or an objection (update.go).
//
// # The metadata go back
//
// metacopy.Saver saves the store's keys in the data directory, and advances the directory's mark after each change
// that it sees. Every read and commit checks the mark (guard.go), so an empty or older store counts as away.
// Brokers that were down learn this from the others (catalog/objection.go). The mark also names the last saved copy, so
// a directory with an earlier one is from a backup, and withdraws all its replicas (cluster/rollback.go). In a recovery
// the brokers report their copies below /recovery (recover.go). The marks in a copy order it among the others,
// and show diverged ones. The newest is written with higher epochs, and each partition compares its logs as after a
// crash (catalog/recovery.go).
//
// A recovery stores a dismissal for each directory that it gives up. A broker that still runs on such a directory finds
// the dismissal in its store, or gets it from another broker (cluster/givenup.go). It stops, unless its own copy shows
// that the recovery has started from a restored directory, or has run at other addresses (dismissal.go).
//
// # Terms
//
//   - mark: a key in the metadata store that only one data directory advances; it shows which of the two has gone back
package metacopy
