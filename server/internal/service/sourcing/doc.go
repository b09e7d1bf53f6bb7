// Package sourcing copies the messages of other topics into the streams that name them as sources.
//
// The leader of a stream runs one copier for each partition of each origin. A copier reads with a cursor, and writes as
// the import of a bridge does: each batch has the position that it continues and the position that it reaches. So the
// stream's log records the progress, and replicas, backups and a standby get the positions together with the messages.
//
// A flow in the topic's metadata (bridging.Source) gives the positions their meaning. The copier replaces the flow when
// that meaning changes: the origin has another id, has lost records, or the count of a position would overflow. No batch
// of the old flow can follow, because a copier has one batch in flight, and writes only while its broker leads.
//
// The package also finds cycles among sources and republishing (cycle.go).
package sourcing
