package errcode

import (
	"fmt"
	"strings"
)

// Advice describes a code for people: its cause, and what to do.
type Advice struct {
	Cause string
	Fix   string
}

// Advice returns the advice for c, and false for an unknown code.
func (c Code) Advice() (Advice, bool) {
	a, ok := advice[c]
	return a, ok
}

// Explain returns all there is to know of a code, for people, in lines; ok is false for a code that is not known.
func Explain(c Code) (text string, ok bool) {
	row, ok := Lookup(c)
	if !ok {
		return "", false
	}
	a := advice[c]
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s\n", row.Code, row.Text)
	fmt.Fprintf(&b, "cause    %s\nfix      %s\n", a.Cause, a.Fix)
	fmt.Fprintf(&b, "retry    %s\nrecord   %s\n", row.retry(), row.record())
	if row.Closes {
		b.WriteString("link     the server closes the connection\n")
	}
	return b.String(), true
}

func (i Info) retry() string {
	if i.Retriable {
		return "yes"
	}
	return "no; change something first"
}

func (i Info) record() string {
	if i.Outcome == Unknown {
		return "unknown; the record may be in the log"
	}
	return "not written"
}

// advice has a row for each row of Table, in its order.
var advice = map[Code]Advice{
	BadVerb: {"The first word of a line is not a verb of this server. It is misspelt, " +
		"belongs to a newer version, or is part of a payload that was longer than announced.",
		"HELP lists the verbs. If the word is part of your data, correct the announced size."},
	BadArgs: {"The verb was called with too many or too few arguments, or with one that cannot be read.",
		"HELP VERB shows the arguments. Names and addresses have no spaces; put text with spaces into the payload."},
	BadSize: {"The announced payload size is not a number, exceeds limits.payload, or differs from the number of bytes before the line ending.",
		"Count bytes, not characters, and end the payload with a line end. " +
			"For larger records raise limits.payload. If you type commands by hand, use SEND, which needs no size. " +
			"A connection without CONNECT stays open if a PUB has text without digits in place of its size, and no input follows."},
	LineTooLong: {"A control line is longer than limits.control_line (4 KiB by default).",
		"Move long arguments into the payload. For example, put a record key into the Key header of HPUB, " +
			"or the partitions of a FETCH into its JSON body. Or raise limits.control_line."},
	BadJSON: {"The argument of CONNECT, or the body of a FETCH, is not the expected JSON.",
		"Send one JSON object with the fields of the protocol. The message says where parsing stopped."},
	BadAddress: {"An address is malformed, or has a part that the verb does not accept, such as a key in a read or a position in a publish.",
		"Publish to topic, topic#key or topic/partition. Read from topic[/partition][@position]."},
	BadName: {"A topic name has characters that are not allowed, is longer than 249 bytes, or is reserved. " +
		"A name that begins with __ is valid only after you create the topic explicitly.",
		"Use letters, digits, - and _ in tokens joined by dots, such as orders.eu."},
	NameCollision: {"The new name differs from an existing topic's name only in dots versus underscores, " +
		"so the two topics would use the same directory in Kafka's layout. Or another topic records the subject through its subjects setting.",
		"Use the existing topic, or choose a name that differs in more than dots and underscores."},
	BadHeaders: {"The header block does not begin with NATS/1.0, is not made of Name: " +
		"value lines with an empty line at the end, specifies two record keys, or was sent after CONNECT with headers:false.",
		"Send headers as NATS does. The message names the line that cannot be read."},
	BadBatch: {"The payload of PRODUCE is not a sequence of valid Kafka record batches (version 2): a length, a count, an offset or a checksum is wrong.",
		"Build batches with a Kafka library and send them whole. No part of the request was written."},
	BadSetting: {"A topic setting is unknown, not supported by this server, out of range, or lacks its unit.",
		"The message names the setting and its range. Sizes and times have units, such as 64KiB, 500ms or 7d."},
	UnknownTopic: {"No topic has this name. The name is misspelt, the topic was deleted, or nobody has created the topic and topics.auto_create is off.",
		"trunkline topic ls lists the topics; trunkline topic create NAME creates one."},
	TopicExists: {"A topic of this name exists already.",
		"Use it, or choose another name. trunkline topic alter changes its settings."},
	TopicDeleted: {"The topic was deleted while the request was pending or a subscription was reading it.",
		"Create the topic again if you need it; it begins empty at offset 0. Subscriptions continue when a topic of that name exists again."},
	UnknownPartition: {"The topic has no partition with this number. Partitions are numbered from 0.",
		"trunkline topic info NAME shows the partitions. Leave the number out to let the server choose. " +
			"trunkline topic alter NAME --partitions N adds partitions."},
	NotSupported: {"The request is valid, but this server does not support it.",
		"Remove the unsupported part of the request, or upgrade to a version that supports it."},
	TooLarge: {"A record (key, value and headers together) or a PRODUCE batch exceeds the topic's message.bytes. " +
		"The error also occurs if a record has more than 20,000 headers, or if a transaction exceeds its limits.",
		"Send smaller records, or raise the topic's message.bytes. For PUB and HTTP, limits.payload must also be large enough. No batch may exceed 65 MiB."},
	OffsetOutOfRange: {"The offset is beyond the end of the log, or it is below the log start because retention or a trim deleted its record.",
		"Continue from @earliest or @latest. If the offset is above the end, the topic was probably deleted and created again."},
	Corrupt: {"Bytes on disk fail their checksum. The cause is a disk or memory failure, or a program that changed the files.",
		"Subscriptions report corrupt records and skip them. To repair the log, stop the server. " +
			"Then run trunkline log verify to find all corruption in a partition's directory. To copy the valid records, run trunkline log repair."},
	StorageFull: {"The data disk is full, except for the storage plugin's reserve. For a topic in memory, storage.memory is used up.",
		"Free or add space, or delete records: trunkline topic trim TOPIC/PARTITION@latest deletes all records of a partition, " +
			"and trunkline topic alter TOPIC --set retention.bytes=SIZE deletes the oldest records, and keeps the newest. " +
			"Both commands also delete the records on other replicas and in tiered storage. Publishing continues within seconds, without a restart."},
	StorageUnavailable: {"A partition or object storage is unavailable. The partition may be quarantined because of corruption, " +
		"its directory may be missing, its storage plugin may be restarting, or its broker may be down. A replicated partition may have no leader, " +
		"or fewer than min.insync in-sync replicas. For a tiered topic, object storage may be unreachable, or an object may be missing or corrupt.",
		"Retry; a restart or a failover takes about a second, and about three seconds if a machine stops responding. If the error persists, " +
			"the server's log, or trunkline cluster info, gives the partition and the reason. " +
			"Start the brokers that are down. trunkline log repair restores a quarantined partition."},
	StorageUnknown: {"A write or fsync failed after the record was passed to the disk. Or, in a cluster, " +
		"the leader changed or was cut off before the replicas had confirmed the record. The record may or may not be stored.",
		"Read the end of the partition to find out, or publish again and accept a possible duplicate. An idempotent producer retries without duplicates."},
	Timeout: {"The request did not complete within limits.publish_timeout or the request's own timeout. " +
		"The disk is slow or hangs, or a broker with an in-sync replica is down or does not respond. The record may still be stored.",
		"Read the end of the partition to find out, or publish again and accept a possible duplicate. " +
			"An idempotent producer retries without duplicates. Check the disk's latency, and run trunkline cluster info."},
	PartitionerUnavailable: {"The plugin that chooses partitions for this topic is missing on this broker, " +
		"did not start or respond in time, or would move record keys to other partitions because its file or configuration has changed.",
		"The message gives the reason; trunkline doctor names the broker. Restore the plugin's file and configuration, " +
			"or alter the topic with accept_reorder=true. Publishing to a named partition, such as topic/0, needs no partitioner."},
	PlanStale: {"The client chose partitions with an outdated partitioning plan. Partitions were added to the topic, or its partitioner has changed.",
		"Read METADATA and choose the partitions again. The clients do this automatically."},
	MetadataUnavailable: {"The metadata store does not respond: its plugin is restarting, the voters have no majority, or its backend cannot be reached or " +
		"is full. Topics cannot be created or changed; reading and publishing continue on healthy partitions. " +
		"Partitions with several replicas treat acks=1 as acks=all, and stop if an in-sync replica fails. " +
		"The error also occurs if a new cluster cannot create topics yet, because fewer than cluster.size brokers have joined.",
		"To check whether your earlier attempt took effect, run trunkline topic ls. Then retry. If the error persists, " +
			"the server's log gives the reason. In a cluster, start the metadata store, or the missing brokers."},
	LimitExceeded: {"A limit of the server is reached: connections, subscriptions, groups, automatically created topics, " +
		"or pending requests of a connection.",
		"The message names the limit and its value. Reduce your usage, or raise the limit in the configuration."},
	SlowConsumer: {"The client accepted no data for limits.write_deadline, or more than limits.pending of live messages were queued for it.",
		"Read faster, or subscribe to fewer subjects. After a reconnect, you can resume a topic subscription at the next offset, but live messages are lost."},
	ShuttingDown: {"The server is stopping and accepts no new requests.",
		"Reconnect in a moment, or connect to another server. The clients do this automatically."},
	UnknownPlugin: {"The server has no built-in plugin of this kind and name, and plugins.<kind>.<name> is not configured.",
		"trunkline plugin ls lists the plugins. Name one by kind and name, such as partitioner/murmur2."},
	PluginNotReplaced: {"The plugin's new process is still starting, or was rejected: its file does not match the configured hash, " +
		"its configuration is wrong, it exited immediately, or it would move record keys to other partitions.",
		"The message gives the reason. trunkline plugin ls shows when a slow start has ended, " +
			"and trunkline plugin verify FILE shows a file's hash. If a partitioner would move keys, " +
			"keep its previous version. To accept a changed configuration, run trunkline plugin reload with --all --accept-reorder."},
	ChainBroken: {"Several PRODUCE requests were sent to a partition as a chain, " +
		"and an earlier one failed. This request was not written, so that the order is kept.",
		"Retry the failed request and all later requests with a new chain number. The Go client does this automatically."},
	UnknownGroup: {"No consumer group has this name. Groups are created by CONSUME, JOIN or GROUP CREATE, " +
		"and deleted by GROUP DELETE or after inactive_threshold.",
		"trunkline group ls lists the groups. JOIN creates the group."},
	GroupExists: {"A consumer group of this name exists already.",
		"Use it as it is, change it with GROUP ALTER, or choose another name."},
	GroupActive: {"You cannot reset the offsets of a group or delete it while it has members, " +
		"because the members would keep reading from their current offsets.",
		"Stop the consumers and try again, or add force=true: the members then continue from the new offsets."},
	StaleGeneration: {"The partition was reassigned, because this member released it, " +
		"did not confirm a REVOKE, or exceeded its session timeout. Or GROUP SEEK has reset the committed offset.",
		"Stop processing records of that partition; the member that owns it now reads them again. After a session has expired, JOIN again."},
	UnknownBridge: {"The server's configuration has no bridge of this name.",
		"trunkline bridge ls lists the bridges. Add the bridge to the configuration option bridges, and send SIGHUP to the server."},
	ExpectationFailed: {"The record has a header such as Nats-Expected-Last-Sequence, " +
		"and another record was published since the client read the log. Or the header names another stream. " +
		"Or a group or topic has changed since the preview that a request expects.",
		"Read the new records, reconsider your write, and publish with the sequence number or id of the last record. " +
			"After a preview, check a new one."},
	StreamFull: {"The stream has reached its maximum number of schedules. Or the stream's discard policy is set to new, " +
		"as in key-value stores and JetStream object stores, and the message would exceed max_msgs, max_bytes or max_msgs_per_subject.",
		"Acknowledge, delete or purge messages, cancel schedules, or raise the limit. Then publish again."},
	UnknownMirror: {"No running broker has a mirror of this name in its configuration, and no topic belongs to such a mirror.",
		"trunkline mirror ls lists the mirrors. Add the mirror to the configuration option mirrors, and send SIGHUP to the server."},
	TopicMirrored: {"A mirror copies this topic, group or user, so only its source can change it. Or a switchover has fenced this cluster.",
		"Use the source or the new primary; trunkline mirror info shows the roles. A migration ends with trunkline mirror promote. " +
			"If a switchover was interrupted, repeat trunkline mirror switchover, or add --abandon."},
	SchemaUnavailable: {"The schema registry does not respond, or refuses the server's login. Clients can still publish and read raw records.",
		"Run trunkline doctor, and check the registry and the configuration options in schemas."},
	SchemaMismatch: {"The registry does not have the schema, or the data does not follow the schema or exceeds a limit of decoding.",
		"The message names the subject, the schema id or the field. See docs/reference/schemas.md."},
	StreamSealed: {"The stream or JetStream object store is permanently sealed, so messages can be neither added nor removed.",
		"Publish to another stream. A sealed stream can still be read and deleted."},
	SequenceGap: {"The batch's sequence number is higher than the server expects from its producer. " +
		"An earlier batch has failed, or was lost before it was durable.",
		"Send the missing batches first, or begin the next epoch with sequence 0. The Go client does this automatically."},
	SequenceUnknown: {"The batch is older than the last five batches of its producer, or the partition has no recent batch of that producer. " +
		"This request wrote nothing, but an earlier request with the same batch may have succeeded.",
		"If the batch was never sent before, send it in the next epoch with sequence 0. " +
			"Otherwise, read the log to find out whether the batch was written, or resend it and accept a possible duplicate."},
	ProducerFenced: {"The partition has a batch with the same producer id and a higher epoch. " +
		"The request was delayed, or another program has taken over the id.",
		"Stop the producer if it was replaced. Otherwise get a new id with PRODUCERID."},
	TruncationEpoch: {"The FETCH has truncation_epoch -1, or the log may have been truncated since the epoch in the request.",
		"Continue from the offset in the PART line, and send the epoch from that line as truncation_epoch."},
	BrokerAway: {"The request needs another broker, which is down or cannot be reached. It may still have taken effect there.",
		"trunkline cluster info shows the brokers. A broker that is down loads its plugins when it next starts."},
	NotAuthenticated: {"The server requires authentication. The client has sent no credentials or wrong ones, its token has expired, " +
		"or its user or credential was removed.",
		"Authenticate with AUTH, or with credentials in CONNECT or in the URL. The server's audit log shows why authentication failed."},
	AuthUnavailable: {"The auth plugin does not respond, or lacks the signing keys of an identity provider. A connection that has not logged in yet is closed.",
		"Try again. Users with a stored password or token can still log in, and trunkline doctor shows the state of each provider."},
	NotAllowed: {"No rule allows the action on the resource that the error names, or a rule denies it.",
		"trunkline acl test names the deciding rule. An administrator can add a rule with trunkline acl add."},
	UnknownUser: {"The request names a user that was never added, or was removed.",
		"trunkline user ls lists the users, and trunkline user add adds one."},
	UnknownRoute: {"An HTTP request names a path below /v1 that the server does not have.",
		"Compare the path with the paths in /v1/openapi.yaml. Encode a slash in a name as %2F."},
	BadMethod: {"An HTTP request has a method that its path does not support. curl uses POST if you pass -d, and GET otherwise.",
		"Use a method from the Allow header of the response."},
	KeyRequired: {"The topic is compacted: it keeps the newest record of each key. " +
		"A record without a key is rejected, together with the other records of its PRODUCE.",
		"Give each record a key, as in trunkline pub TOPIC --key KEY. Or turn compaction off with trunkline topic alter TOPIC --set cleanup=delete."},
	UserExists: {"USER ADD names a user that the server has already.",
		"Choose another name, or change the user with trunkline user passwd or trunkline user alter."},
	TransactionAborted: {"The transaction timed out, an operator aborted it, or one of its steps failed.",
		"Correct the cause that the error names, and run the whole transaction again."},
	TransactionBusy: {"An earlier transaction was committed or aborted, but a partition or group has not stored its outcome yet.",
		"Try again. If the error persists, trunkline transaction ls shows the transaction, and trunkline doctor shows what is offline."},
	TransactionState: {"The request needs an open transaction and there is none, or it begins a transaction while another is open. Or it " +
		"commits an aborted transaction, or aborts a committed transaction.",
		"Begin a transaction before you send its requests, and commit or abort it only once. trunkline transaction info shows its state."},
	UnknownTransaction: {"The transactional id was never used, has expired, or does not have this producer id.",
		"Check the spelling with trunkline transaction ls --all. If a producer gets this error, restart the producer."},
	UnknownKey: {"The key, revision or file was never stored, or was deleted or replaced.",
		"Check the spelling with trunkline bucket keys or trunkline bucket files."},
}
