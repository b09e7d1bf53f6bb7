// Package tiercatalog manages whole topics in the bucket of tiered storage. Package log/tier does the work of each partition.
//
//	clusters/<owner>       the token of an owner
//	takeover               changes with each takeover, so that owners need not poll their manifests
//	<tier id>/topic.json   what another cluster needs to serve the topic
//
// # Parts
//
// Tiering prepares the bucket for new partitions (tiering.go), runs the background jobs (upkeep.go, fence.go, space.go),
// and reports their state (status.go, health.go, list.go). Attachments changes topics: it attaches them, releases them,
// takes them over, and merges backups with them (restore.go). Both use the broker only through the interfaces in host.go.
//
// # Owners
//
// A copy of a data directory has the same owner as the original. So the controller replaces the token regularly, first in
// the metadata and its copies, and then in the bucket (owner.go). A cluster that finds an unknown token has lost that owner
// for good. For a new topic or a takeover it creates another owner, so it never locks the original out of other topics.
// A recent copy still has the current token, so a cluster also counts as a copy while all its marked directories are copies.
//
// # Deletions and takeovers
//
// Both change the manifest of partition 0 first, so that one names the owner of the topic. A deletion needs its decision in
// the metadata. It turns the manifests into markers, and removes the other objects after the delay (deletion.go).
package tiercatalog
