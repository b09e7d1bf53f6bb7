package command

import (
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// helpTexts describe each verb that a person may type, with an example that works as shown.
var helpTexts = []struct {
	verb line.Verb
	text string
}{
	{line.Send, "writes one record: the rest of the line. Replies when the record is on disk.\n  SEND orders hello world\n" +
		"  SEND orders#alice hello        (with a key)\n  SEND orders/0 hello            (to a partition)"},
	{line.Get, "reads existing records, 10 from the start by default, and returns the next offsets.\n" +
		"  A recorded subject is read like a topic.\n  GET orders\n  GET orders/0@5 100\n  GET orders@-3\n  GET sensors.attic@-1"},
	{line.Sub, "delivers new records, or all records from a start position. You choose the subscription ID (sid).\n  * and > match tokens. " +
		"Members of a group share the records or messages.\n  SUB orders 1\n  SUB orders@earliest 1\n  SUB shop.> 2\n  SUB orders workers 3"},
	{line.Unsub, "ends a subscription after delivering what was already published, or after max records in total.\n  UNSUB 1"},
	{line.Pub, "writes one record of the given size, which follows on the next line. Messages to a live subject\n  go to its current subscribers. " +
		"A reply subject receives the acknowledgement or the replies.\n  PUB orders 5\n  hello\n  PUB $jobs _INBOX.me 5\n  hello"},
	{line.HPub, "is PUB with a NATS header block. The sizes are the header size and the total size, in bytes.\n  HPUB orders 22 27"},
	{line.Topic, "creates, shows, changes and deletes topics.\n  TOPIC CREATE orders partitions=6 retention.time=1d\n  TOPIC LIST\n  TOPIC INFO orders\n" +
		"  TOPIC GROUPS orders\n  TOPIC ALTER orders sync=interval:1s\n  TOPIC TRIM orders/0@5\n  TOPIC COMPACT prices\n  TOPIC DELETE orders"},
	{line.Plugin, "shows plugins, or replaces a plugin's process.\n  PLUGIN LIST\n  PLUGIN INFO partitioner/murmur2\n" +
		"  PLUGIN RELOAD partitioner/murmur2\n  PLUGIN LIST broker=1           (of any broker of the cluster)"},
	{line.Bridge, "shows the bridges to NATS servers.\n  BRIDGE LIST\n  BRIDGE INFO house"},
	{line.Cluster, "manages the cluster. INFO shows the brokers, and offline or under-replicated partitions.\n" +
		"  SCHEMAS checks whether this broker can use its schema registry, and PROVIDERS checks the identity providers.\n" +
		"  ELECT runs an unclean leader election, " +
		"which loses the records that only the in-sync replicas had.\n  CONFIRM resumes retention after the metadata was recovered without some brokers.\n" +
		"  REBALANCE, DRAIN, UNDRAIN, MOVE and REMOVE move replicas. MOVES lists the moves, and CANCEL cancels them.\n" +
		"  RESTART-CHECK reports whether it is safe to stop a broker. CLIENTS lists the connections of all brokers.\n" +
		"  CLUSTER INFO\n  CLUSTER ELECT orders/0 unclean=true dry_run=true\n  CLUSTER DRAIN 3 dry_run=true\n  CLUSTER MOVE orders/0 to=4,2,1"},
	{line.Metadata, "returns topics, their partitions and brokers as JSON.\n  METADATA\n  METADATA orders"},
	{line.Offsets, "returns the offset for a position or a time.\n  OFFSETS orders@1h\n  OFFSETS orders/0@earliest"},
	{line.Join, "makes this connection a member of a group, which shares the partitions of topics among its members.\n  The ASSIGN event lists your " +
		"partitions and their offsets; read them with GET, FETCH or SUB.\n  JOIN billing orders\n  JOIN billing shop.> member=worker-1 session=30s"},
	{line.Commit, "commits offsets for a group. The number is the generation from the newest ASSIGN or REVOKE.\n" +
		"  Without arguments, it commits the transaction that BEGIN started.\n  COMMIT billing 3 orders/0@17"},
	{line.Begin, "starts a transaction. Publishes, offset commits and +ACKs are staged until COMMIT or ABORT. After any error,\n" +
		"  nothing is stored. An id fences earlier producers with that id. Returns the transaction's serial number.\n  BEGIN\n  BEGIN id=billing-1"},
	{line.Abort, "discards all that was staged since BEGIN.\n  ABORT"},
	{line.Accept, "confirms a REVOKE: this connection has stopped reading the revoked partitions.\n  ACCEPT billing 4"},
	{line.Leave, "ends the membership in a group.\n  LEAVE billing"},
	{line.Committed, "returns the committed offsets of a group as JSON.\n  COMMITTED billing orders"},
	{line.Group, "creates, shows, changes and deletes groups, and resets their offsets.\n  GROUP LIST\n  GROUP LAG billing\n" +
		"  GROUP SEEK billing orders@1h dry_run=true\n  GROUP REDRIVE mails:senders\n  GROUP DELETE billing"},
	{line.Bucket, "reads key-value stores and JetStream object stores.\n  BUCKET LIST\n  BUCKET KEYS config prefix=shop.\n" +
		"  BUCKET GET config shop.colour\n  BUCKET HISTORY config shop.colour\n  BUCKET FILES pictures\n  BUCKET READ pictures logo.png"},
	{line.Txn, "shows and aborts transactions. With a serial, INFO and ABORT report the outcome of that transaction.\n" +
		"  TXN LIST\n  TXN INFO billing-1 7\n  TXN ABORT billing-1"},
	{line.Mirror, "shows the mirrors of other clusters, and makes their copies writable.\n  MIRROR LIST\n  MIRROR INFO old\n  MIRROR PROMOTE old orders\n" +
		"  MIRROR SWITCH primary          (shows the roles; trunkline mirror switchover sends the steps)\n" +
		"  MIRROR RESUME primary          (follows a source that was restored or recovered)"},
	{line.Tier, "lists the tiered topics in object storage (tier.url), and serves those of other clusters.\n" +
		"  TIER LIST\n  TIER ATTACH orders as=old      (read-only)\n" +
		"  TIER RELEASE orders            (stops writes, and uploads all records)\n  TIER TAKEOVER orders           (its former owner can no longer upload)"},
	{line.Schedule,
		"lists and cancels scheduled messages in a stream with allow_msg_schedules.\n  SCHEDULE LIST JOBS\n  SCHEDULE CANCEL JOBS later.1.jobs.mail"},
	{line.Produce, "writes Kafka record batches to one partition; for programs.\n  PRODUCE orders/0 acks=all 73"},
	{line.Locate, "returns the partitions of keys, and the version of the plan. Each key follows its length and a colon.\n  LOCATE orders 12\n  5:alice3:bob"},
	{line.ProducerID, "returns a new producer id, or the next epoch of one; for programs. Batches with\n" +
		"  an id and sequence numbers are written once, even if they are retried.\n  PRODUCERID"},
	{line.Fetch, "reads record batches as they are stored; for programs. With wait it is a long poll.\n  FETCH orders/0@0 max=1MiB wait=500ms min=1"},
	{line.Backup, "returns what a backup needs besides the records; for trunkline backup and for a standby.\n  BACKUP TOPICS\n" +
		"  BACKUP CHANGES 0 topics logs   (with the number of a result, only what has changed since then)\n" +
		"  BACKUP DELETED group old 1f    (whether the group with this id was deleted)"},
	{line.Restore, "creates topics, groups and users as a backup has them; for trunkline restore.\n  RESTORE CHECK 0 2\n  {}"},
	{line.Ping, "returns PONG when all your earlier publishes have succeeded or failed.\n  PING"},
	{line.Connect, "sets options of this connection. After CONNECT, the server sends PING when the connection is idle,\n" +
		"  and the client must reply with PONG.\n  CONNECT {\"verbose\":false}"},
	{line.Auth, "authenticates the connection. A server with users accepts no other command before it.\n" +
		"  Repeat it with a fresh token of your identity provider before the old token expires.\n  AUTH alice correct horse"},
	{line.Providers, "lists the identity providers at which you can log in with a browser. It also works before AUTH.\n  PROVIDERS"},
	{line.User, "adds, shows, changes and deletes users. Passwords and identities are percent-encoded.\n" +
		"  OWNED lists what the server does with the rights of a user.\n" +
		"  TEST shows which user a token selects, or which check it fails.\n  USER ADD root admin=true password=correct%20horse\n" +
		"  USER ADD shop token=true bytes_in=1MiB connections=10\n  USER LIST\n  USER INFO                      (the user of this connection)"},
	{line.ACL, "adds, shows, tests and deletes the rules that allow or deny what users do.\n  ACL ADD shop produce,consume topic:orders.>\n" +
		"  ACL ADD shop consume topic:orders.cards deny=true\n  ACL TEST shop consume topic:orders.eu\n  ACL LIST shop"},
	{line.Help, "shows this list, or one verb.\n  HELP SEND"},
	{line.Quit, "closes the connection.\n  QUIT"},
}

const helpEnd = `
Addresses: topic[#key] to write, topic[/partition][@position] to read.
Positions: an offset, earliest, latest, -N (the last N), a time, or 1h (an hour ago).
`

// Help returns the answer to HELP and HELP <verb>.
func Help(cmd *line.Command) (string, *errcode.Error) {
	if len(cmd.Args) > 1 {
		return "", badArgs(line.Help, "HELP takes one verb")
	}
	want := line.Unknown
	if len(cmd.Args) == 1 {
		verb := cmd.Args[0]
		want = line.Lookup(verb)
		if !want.Offered() {
			hint := "HELP lists the verbs"
			if near := line.Nearest(verb); near != line.Unknown {
				hint = "did you mean " + near.String() + "? " + hint
			}
			return "", errcode.New(errcode.BadVerb, "there is no verb "+string(errcode.Clip(verb)), hint)
		}
	}
	var text strings.Builder
	for _, h := range helpTexts {
		if want == line.Unknown || want == h.verb {
			text.WriteString(h.verb.Usage() + "\n  " + h.text + "\n")
		}
	}
	if text.Len() == 0 { // +OK, -ERR, INFO and PONG have no text, because people do not type them
		text.WriteString(want.Usage() + "\n  is accepted without a reply\n")
	}
	if want == line.Unknown {
		text.WriteString(helpEnd)
	}
	return text.String(), nil
}
