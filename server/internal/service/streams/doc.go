// Package streams has the rules of JetStream, so that programs for it work with topics. A stream is a topic that records
// subjects, and a consumer is a consumer group that shares records. What topics and groups cannot do is refused with
// JetStream's own errors.
//
// It is a part of the service: each method takes a service.Client, which authorises the topic and the group.
//
// # JetStream's API
//
// front/text/jetstream.go passes messages for $JS.API.> to jsapi, which parses them, calls service/streams and
// publishes the answers on live subjects. The messages of a consumer leave through its courier, a member of the
// consumer's group: pull.go sends them to the requests that wait, and push.go to the subject in the
// configuration. coordinator/consumer.go has the rules in which these groups differ from others. priority.go selects
// among the waiting requests.
//
// # Work queues and interest streams
//
// limits.go trims them up to the first open record: one that a group selects and has not acknowledged, or in a work
// queue one that no group selects. jobs.go finds these records from the readings of all coordinator partitions
// (roster/trim.go) and the subject index, and counts only them for max_msgs and max_bytes. Nothing is trimmed while a
// coordinator partition, a group or a position is not loaded. A group without a position has acknowledged nothing. A
// new coordinator partition is announced to partition 0 before it has groups, so a broker that has not seen it yet
// cannot leave it out. In an exact stream, finished.go also removes the finished records after an open one. It searches
// only the offsets that groups have finished since its last search. Before a consumer is created, changed or deleted,
// the finished records are removed if its filter selects one.
//
// A queue is checked after a change of its topic, of its log's end, or of one of its consumers. Other groups may read any
// topic, so all queues with records are checked after such a group has changed.
package streams
