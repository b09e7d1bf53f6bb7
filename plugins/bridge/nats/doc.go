// Package nats copies messages between NATS servers and topics, in both directions. It is a client of both sides.
//
// Each import and export is a flow, and works in sessions. A session has its own connections, and ends with the first
// failure. The next session finds out what the previous one has copied, in the same way as after a crash. So there is
// one way to recover, and no library repeats messages in another order.
//
//   - Import of a stream: each batch has the position of its last message, and the partition's leader accepts only the
//     batch that continues its position. A session skips what the positions cover. So every message is stored once and
//     in order.
//   - Import of core subjects: messages wait in memory while a server is away or the topic cannot be created, up to a limit.
//   - Export: a consumer group stores the positions. They are committed after the NATS server has acknowledged the
//     messages. JetStream drops repeated messages by their id.
//
// In a cluster, a session holds the lock of its flow, so brokers with the same configuration take turns. A message that
// can never be copied becomes a dead letter, and the session continues.
//
// # Bridges
//
// program/server/bridge.go runs each bridge as a child process, an ordinary client of both servers. An import or export
// works in sessions (plugins/bridge/nats/flow.go), which end with the first failure. In a cluster, a session is the
// only member of a consumer group, so one broker at a time runs it (lock.go). After a refusal, an export publishes the
// records in doubt one at a time (refusal.go). Messages that can never be copied go to deadletter.go.
// Imports and exports run only in a primary cluster, while the tasks of mirrors run in any role (inactive.go).
//
// # The position of an import
//
// The position of an import is in the producer fields of its batches (internal/rules/sequence/imports.go), so it is
// replicated and cleaned like a sequence number. The leader accepts only the batch that continues it, and each replica
// saves it before a trim (dedup/positions.go). The topic's metadata give the producer its stream and its placement of
// messages (broker/bridging.go). If these change, a new producer fences the old one. For messages from before a
// producer, a session searches the records (past.go). A restore puts the positions of the backup into the
// metadata, and the next session reads the stream from there (restored.go). A second position fences dead letters
// (giveup.go). A position has the time of its message, which shows how far a stream has gone back
// (covered.go). The leader writes the address of an imported record into its path (bridging/address.go), so an
// export can distinguish it from a copy.
package nats
