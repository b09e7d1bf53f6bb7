// Package keyplacement places the keys of topics with a called partitioner, so that a key's partition depends neither on the
// broker nor on a restart.
//
// A topic stores the digests of a file and a configuration: its reference. Each broker keeps a sample of placed keys
// with their partitions in its data directory, and exchanges it with the others. Every process of the plugin must match
// the sample. One with other digests is also checked by a broker that has the reference's, as long as there is one.
// The sample can vouch for another file, but never for another configuration or other settings: those begin a new lineage.
//
// # A partitioner is called
//
// broker/keybatch.go collects the keys of a read, and pluginpool/partitioner.go waits for a process and repeats the
// call at its successor. keyplacement.Topic lets a process place keys only if it has matched the topic's sample
// (judge.go). If its digests are not those of the topic's reference, a broker that has these checks each answer,
// and only checked answers enter the sample. The sample holds the keys with the lowest hashes, so brokers merge theirs
// in any order (sample.go). The Go producer gets partitions with LOCATE, and then numbers its batches as for any
// plan (producer/locate.go). Brokers announce their plugins in their entries below /live, for the planner. Before a
// topic gets a called partitioner, they are asked to start it (broker/replan.go).
//
// # Lock order
//
//   - Set.mu → files.mu
//
// # Terms
//
//   - reference: the digests of the file and the configuration of a called partitioner, as a topic stores them
//   - sample: some keys of a topic with their partitions, which every process of its called partitioner must confirm
//   - lineage: the plans of a topic between two changes that may move keys; a sample belongs to one
package keyplacement
