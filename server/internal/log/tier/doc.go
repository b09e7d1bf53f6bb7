// Package tier keeps the old records of partitions in a bucket, and reads them from there. Package manifest has the formats
// and the rules. A broker has one Bucket, and a Log for each tiered partition that it leads.
//
//	<tier id>/<partition>/manifest
//	<tier id>/<partition>/<base offset>-<random>
//
// # The leader's work
//
// Log.Step loads and claims the manifest (commit.go, relist.go), uploads closed segments (upload.go), applies retention and
// evicts local segments (evict.go), and deletes objects (sweep.go). An eviction is an ordinary trim of the local log.
// Followers copy it, and a new replica begins after it. They never use the bucket.
//
// While the store is full, new starts go to the metadata, and expired objects are deleted without a write (full.go).
//
// # Requests
//
// All requests share one retry policy (retry.go). Their timeouts limit only the time without progress (progress.go).
//
// # Reads
//
// Offsets below the local log are cold, and so are uploaded ones with local damage (read.go).
// All readers share one cache of trailers and blocks (cache.go).
// Downloads outlive their requests, and run ahead of readers that reach the end of a block (download.go).
// Searches by subject download only the indexes at the ends of the objects (subjects.go).
//
// No error about the bucket is a logio.CorruptError. Readers would skip the records, and the leader would resign.
//
// # Terms
//
//   - tier id: the random name of a topic's folder in the bucket
//   - owner: the random name under which one cluster changes the bucket
//   - evict: delete local records that the bucket has
//   - backlog: the closed segments that are not uploaded
//   - attached: the topic is only read, and its local logs are empty
package tier
