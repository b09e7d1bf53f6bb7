// Package coordinator runs consumer groups. It feeds package group with events from clients, topics and time, passes
// assignments on to members, and keeps positions in a partition of the internal topic __groups.
//
// A group without members costs a few hundred bytes: it has no goroutine and no timer.
//
// # Parts
//
//	Coordinator            the requests, for one coordinator partition and one term
//	 ├── environment       what all groups use: the broker and its topics (served.go), the statelog.Log, the logTracker
//	 ├── loader            reads the groups at the beginning of the term
//	 ├── txnrun.Runner     runs the transactional ids that share the state log
//	 ├── topicWatcher      passes changes of topics on
//	 ├── checkpointer      copies positions to the metadata store
//	 └── registry          creates groups, and finds them by name, topic or filter (index.go, topicindex.go)
//	      └── Group
//	           ├── groupCore      lock, settings, state machine, timer
//	           ├── positionSet    pending commits, and corrections after lost records
//	           ├── topicSet       the topics that members read, and where the group begins
//	           ├── memberKind     nativeMembers with its kafkaMembers, or classicMembers
//	           ├── pendingSet     positions and acknowledgements of open transactions
//	           ├── progress       offsetProgress or recordProgress
//	           └── sender         delivers records to queue subscriptions, by the rules of a dispatcher
//	                ├── deadLetters
//	                └── shareSessions
//
// # Consumer groups
//
// service/member.go passes JOIN to Coordinator.Join. Each group has a state machine of internal/rules/group, which decides the
// owners of partitions. Group.tick gives it topics and time, and sends its effects to members. Changes are entries of the
// state log (store.go, FORMAT.md). Readers get a commit only when it is stored (commit.go). A broker that cannot reach
// another one hands its groups to one that can (roster/links.go).
//
// # Kinds of members
//
// There are two implementations of memberKind (membership.go). The kinds share the positions, but exclude each other.
// Kafka's classic members assign the partitions themselves, so classicMembers runs a second state machine, package classicgroup,
// and stores the assignments before it answers. Their requests are in kafka_group.go and kafka_offsets.go. These memberships
// outlive connections, so service/kafkagroup.go authorises each request. Nothing is relayed: clients find the broker.
//
// Members with Kafka's consumer protocol belong to nativeMembers. kafka_heartbeat.go passes their requests to the group's state
// machine, and stores each change before the answer. Their partitions get no start position (topics.go).
//
// # Kinds of progress
//
// The setting share never changes, so Group.chooseProgress selects a progress (tracking.go) and a dispatcher (delivery_dispatch.go)
// once. A group that shares partitions gets its sender with the first queue subscription. Until then noDeliveries takes
// the sender's place (delivery_state.go).
//
// # Groups that share records
//
// front/text/queue.go makes a queue subscription a member with Client.JoinQueue. One goroutine per group with members
// reads the log and writes each record into the outbox of a member with room (delivery_rounds.go). group.Records
// holds the state of each record, and group.Consumers chooses the member. The outbox reports which records the socket
// has accepted (outbox/receipt.go). With share=partitions the member is always the owner of the partition
// (delivery_owner.go). group/pace.go adapts the window of a member to its speed, and group/suspects.go decides
// whether a crash or timeout is the failure of a record. A group without work sleeps until an event or a deadline, also during
// publishes to other subjects (delivery_wake.go). Records that are delivered out of order are kept in memory (delivery_cache.go).
//
// Acknowledgements are matched with their records by runs (delivery_runs.go). A new run and the last delivery to a JetStream client are
// stored before records are sent (delivery_ahead.go), and the other deliveries in flight before a planned end of the term (delivery_suspend.go).
//
// # Share groups
//
// A share consumer of Kafka is a Member (share_member.go) that is assigned partitions (share_assign.go). Each of its sessions,
// one for each leader, is a Consumer of the sender (share_session.go). A request applies and stores its acknowledgements
// (share_ack.go), and waits for the sender's next round with records (share_fetch.go). Package share has the messages. Neither
// members nor sessions are stored.
//
// # Transactions
//
// A transaction stages positions (txn_stage.go) and acknowledgements (txn_stageacks.go). They are stored as pending, and their
// partitions are not assigned and their records not delivered meanwhile. The marker applies or drops them (txn_marker.go).
// txn_outcome.go handles late changes and lost markers.
//
// # References use ids
//
// A consumer ends with the id of its topic (orphan.go), and ownership with the id of its user
// (access/reference.go). A dead letter has the id of its source. It is signed with the seal of its own topic, a secret
// in the metadata and in backups (deadletter/letter.go). If its offset belongs to another record now, a redrive gives
// it a spare offset (delivery_redrive.go). A deleted group leaves marks in the seal, from which a new group of its
// name continues to redrive (deadletter/inherit.go).
//
// # Standby clusters
//
// A standby reads the groups that have changed (standby_changes.go), and replaces the whole state of their copies (standby_replace.go).
// These copies, and all groups of a fenced cluster, are frozen (standby_frozen.go). The mirrors of other systems set only
// positions (mirror.go).
//
// # A coordinator changes
//
// A Coordinator and its streams.Service last for one term of their statelog.Log. The term ends with the leadership of the
// coordinator partition, or when the replicas do not confirm an entry. roster.Partition then replaces the coordinator,
// whose members join again. Other brokers close their relays to that partition when the leader changes. The leader epoch
// fences entries; changes of the metadata and trims follow Coordinator.Confirm.
//
// # Lock order
//
//   - Group.admin, held during changes of the metadata → deadLetters.box, held while letters are stored or redriven →
//     groupCore.mu → statelog.Log.queueMu, outbox.Outbox.mu, subjectWatches.mu or streams.changedTopics.mu
//   - loader.mu or Group.admin → registry.mu → groupCore.mu
//   - changeStamps.mu → registry.mu
//   - kafkaMembers.storing → groupCore.mu
package coordinator
