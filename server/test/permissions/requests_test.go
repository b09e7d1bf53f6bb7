package permissions

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// row is a request with the permissions that it needs.
type row struct {
	request string // commands, or for HTTP "[method ]path[ body]"
	needs   string // rules, joined by "; ", or one of the constants below
	want    string // is in the answer if the request is allowed
}

// Needs that are no rules.
const (
	nothing = "nothing" // not even a login
	login   = "login"
	admin   = "admin"
)

// shown precedes the want of a list. Without the permission, the list lacks it and is not refused.
const shown = "shown:"

const (
	treasure    = "treasure" // the value of the records
	ack         = "<ack>"    // the reply subject of a record that the consumer S:c has delivered
	allActions  = "produce,consume,describe,create,alter,delete"
	member      = "consume topic:orders; consume group:clerks"
	puller      = "consume topic:S; consume group:S:c"
	readsKeys   = "consume topic:KV_b"
	editsKey    = readsKeys + "; produce topic:$KV.b.k"
	readsFiles  = "consume topic:OBJ_b"
	seesCluster = "describe cluster"
	runsCluster = "alter cluster"
	backsUp     = "backup cluster"
)

func produce(to string, producer int64) string {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte("x")})
	batch := record.Batch(b.Finish(0, -1))
	if producer >= 0 {
		batch.SetProducer(producer, 0, 0)
	}
	return fmt.Sprintf("PRODUCE %s %d\r\n%s", to, len(batch), []byte(batch))
}

const fetchJSON = `{"partitions":[{"topic":"orders"}]}`

// rows has every request. Those that create something precede those that delete it.
var rows = []row{
	{"HELP SEND", nothing, "DATA"}, {"PROVIDERS", nothing, "DATA"}, {"QUIT", nothing, ""},
	{"CONNECT {}", login, "+OK"}, {"PING", login, "PONG"}, {"PONG", login, ""}, {"+OK", login, ""}, {"-ERR", login, ""}, {"INFO {}", login, ""},
	{"AUTH wrong", login, "BAD_ARGS"}, {"UNSUB 1", login, "+OK"}, {"PRODUCERID", login, "+OK"},
	{"SUB _INBOX.mine.* 1", login, "+OK"}, {pub("_INBOX.theirs.1", "x"), login, "+OK"}, {"SUB _INBOX.> 1", admin, "+OK"}, {"SUB $JS.> 1", admin, "+OK"},

	{"SEND orders x", "produce topic:orders", "+OK"},
	{"SEND sent x", "produce topic:sent; create topic:sent", "+OK"},
	{pub("orders", "x"), "produce topic:orders", "+OK"},
	{pub("S.a "+inbox, "x"), "produce topic:S.a", `"stream":"S"`},
	{pub("S", "x"), "produce topic:S; produce topic:S.*", "+OK"},
	{pub("live.a answers.1", "x"), "produce topic:live.a; produce topic:answers.1", "+OK"},
	{"HPUB orders 12 13\r\nNATS/1.0\r\n\r\nx", "produce topic:orders", "+OK"},
	{produce("orders/0", -1), "produce topic:orders", "+OK"},
	{produce("orders/0 acks=0", -1), "produce topic:orders", "+OK"},
	{produce("produced/0", -1), "produce topic:produced; create topic:produced", "+OK"},
	{"LOCATE orders 3\r\n1:k", "produce topic:orders", "DATA"},

	{"SUB orders@earliest 1", "consume topic:orders", "+OK"},
	{"SUB live.* 1", "consume topic:live.*", "+OK"},
	{"SUB S.a@earliest 1", "consume topic:S.a; consume topic:S", "+OK"},
	{"SUB orders workers 1", "consume topic:orders; consume group:orders:workers", "+OK"},
	{"SUB $JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.S.* 1", "consume topic:S", "+OK"},
	{"SUB $JS.EVENT.ADVISORY.CONSUMER.CREATED.S.c 1", "describe topic:S; describe group:S:c", "+OK"},
	{"SUB $JS.EVENT.ADVISORY.STREAM.DELETED.S 1", "describe topic:S", "+OK"},
	{"SUB $JS.EVENT.ADVISORY.DOMAIN.LEADER_ELECTED 1", seesCluster, "+OK"},
	{"SUB $SYS.SERVER.0123456789abcdef0123456789abcdef.CLIENT.AUTH.ERR 1", seesCluster, "+OK"},
	{"GET orders", "consume topic:orders", treasure},
	{"GET S.a", "consume topic:S.a; consume topic:S", treasure},
	{"GET missing", "consume topic:missing", "UNKNOWN_TOPIC"},
	{"FETCH orders/0@0", "consume topic:orders", treasure},
	{fmt.Sprintf("FETCH %d\r\n%s", len(fetchJSON), fetchJSON), "consume topic:orders", treasure},
	{"OFFSETS orders", "describe topic:orders", "high_watermark"},
	{"OFFSETS S.a@earliest", "describe topic:S.a; describe topic:S", "high_watermark"},
	{"METADATA", "describe topic:orders", shown + `"orders"`},
	{"METADATA orders", "describe topic:orders", "partitions"},

	{"JOIN clerks orders", member, "+OK"}, {"CONSUME clerks orders", member, "+OK"}, {"COMMIT clerks", login, "STALE_GENERATION"},
	{"ACCEPT clerks 1", login, "STALE_GENERATION"}, {"COMMIT clerks 1 orders/0@1", login, "STALE_GENERATION"}, {"LEAVE clerks", login, "STALE_GENERATION"},
	{"BEGIN\r\nABORT", login, "+OK"}, {"ABORT", login, "TRANSACTION_STATE"}, {"COMMIT", login, "TRANSACTION_STATE"},
	{"BEGIN id=typed\r\nCOMMIT", "produce transaction:typed", "+OK"},
	{"BEGIN\r\nSEND doomed x\r\nCOMMIT", "produce topic:doomed", "disk"},
	{"BEGIN\r\nCOMMIT clerks 1 orders/0@1\r\nABORT", "consume group:clerks", "STALE_GENERATION"},
	{"BEGIN\r\n" + pub(ack, "+ACK") + "\r\nABORT", puller, "staged"},
	{"COMMITTED clerks", "describe group:clerks", "DATA"},

	{"TOPIC LIST", "describe topic:orders", shown + `"orders"`},
	{"TOPIC INFO orders", "describe topic:orders", "DATA"},
	{"TOPIC CREATE new", "create topic:new", "+OK"},
	{"TOPIC CREATE tap subjects=private.a", "create topic:tap; consume topic:private.a", "+OK"},
	{"TOPIC CREATE adopted adopt=true", "create topic:adopted; alter cluster", ""},
	{"TOPIC ALTER orders sync=never", "alter topic:orders", "+OK"},
	{"TOPIC ALTER doomed retention.time=1h", "alter topic:doomed; delete topic:doomed", "+OK"},
	{"TOPIC ALTER doomed retention.bytes=1GiB", "alter topic:doomed; delete topic:doomed", "+OK"},
	{"TOPIC ALTER D subjects=D.*,private.b", "alter topic:D; consume topic:private.b", "+OK"},
	{"TOPIC ALTER __groups min.insync=1", runsCluster, ""},
	{"TOPIC TRIM doomed/0@1", "delete topic:doomed", "+OK"},
	{"TOPIC ALTER doomed cleanup=compact", "alter topic:doomed; delete topic:doomed", ""},
	{"TOPIC GROUPS orders", "describe topic:orders", "groups"},
	{"BUCKET LIST", "describe topic:KV_b", shown + "KV_b"}, {"BUCKET KEYS b", readsKeys, treasure},
	{"BUCKET GET b k", readsKeys, treasure}, {"BUCKET HISTORY b k", readsKeys, treasure},
	{"BUCKET FILES b", readsFiles, "UNKNOWN_TOPIC"}, {"BUCKET READ b f", readsFiles, "UNKNOWN_TOPIC"},
	{"TOPIC COMPACT orders", "alter topic:orders", "BAD_SETTING"},
	{"TOPIC DELETE doomed", "delete topic:doomed", "+OK"},

	{"GROUP LIST", "describe group:clerks", shown + `"clerks"`},
	{"GROUP INFO clerks", "describe group:clerks", "DATA"},
	{"GROUP LAG clerks", "describe group:clerks", "DATA"},
	{"GROUP CREATE new", "create group:new", "+OK"},
	{
		"GROUP CREATE orders:new share=records ack=explicit dead_letter=letters",
		"create group:orders:new; consume topic:orders; produce topic:letters; create topic:letters", "+OK",
	},
	{"GROUP ALTER idle start=latest", "alter group:idle", "+OK"},
	{"GROUP ALTER orders:idle dead_letter=mine", "alter group:orders:idle; consume topic:orders; produce topic:mine", "+OK"},
	{"GROUP SEEK idle orders@1", "alter group:idle; consume topic:orders", "moves"},
	{"GROUP SEEK idle from=clerks", "alter group:idle; describe group:clerks; consume topic:orders", "moves"},
	{"GROUP REDRIVE orders:idle", "alter group:orders:idle; consume topic:orders", "records"},
	{"GROUP DELETE idle topic=orders", "alter group:idle; consume topic:orders", "+OK"},
	{"GROUP DELETE idle", "delete group:idle", "+OK"},
	{"GROUP RESTORE", runsCluster, ""},

	// Broker 9 and these plugins and bridges do not exist.
	{"CLUSTER INFO", seesCluster, "brokers"}, {"CLUSTER MOVES", seesCluster, "moves"}, {"CLUSTER RESTART-CHECK 9", seesCluster, "BAD_ARGS"},
	{"CLUSTER ELECT orders/0 unclean=true dry_run=true", "alter cluster; alter topic:orders", ""}, {"CLUSTER CONFIRM", runsCluster, ""},
	{"CLUSTER CANCEL dry_run=true", runsCluster, ""}, {"CLUSTER REBALANCE dry_run=true", runsCluster, ""}, {"CLUSTER MOVE orders/0 to=9", runsCluster, ""},
	{"CLUSTER SCHEMAS", seesCluster, "configured"},
	{"CLUSTER PROVIDERS", seesCluster, "has_users"},
	{"USER TEST token", admin, "accepted"},
	{"CLUSTER CLIENTS", seesCluster, "connections"}, {"CLUSTER DRAIN 9", runsCluster, ""},
	{"CLUSTER UNDRAIN 9", runsCluster, ""}, {"CLUSTER REMOVE 9", runsCluster, ""},
	{"PLUGIN LIST", seesCluster, "filelog"}, {"PLUGIN INFO storage/filelog", seesCluster, "filelog"}, {"PLUGIN RELOAD storage/none", runsCluster, "-ERR"},
	{"TIER LIST", runsCluster, "tier.url"}, {"TIER ATTACH none", runsCluster, "tier.url"}, {"TIER TAKEOVER none", runsCluster, "tier.url"},
	{"TIER RELEASE none", runsCluster + "; alter topic:none", "UNKNOWN_TOPIC"},
	{"SCHEDULE LIST S", "consume topic:S", "allow_msg_schedules"},
	{"SCHEDULE CANCEL S S.a", "produce topic:S.a", "allow_msg_schedules"},
	{"TXN LIST", login, "transactions"}, {"TXN INFO none", "describe transaction:none", "UNKNOWN_TRANSACTION"},
	{"TXN ABORT none", "produce transaction:none", "UNKNOWN_TRANSACTION"},
	{"TXN INFO _TXN.none 1", login, "UNKNOWN_TRANSACTION"}, {"TXN ABORT _TXN.none 1", login, "UNKNOWN_TRANSACTION"},
	{"MIRROR LIST", seesCluster, "mirrors"}, {"MIRROR INFO none", seesCluster, "UNKNOWN_MIRROR"}, {"MIRROR PROMOTE none", runsCluster, "UNKNOWN_MIRROR"},
	{"MIRROR SWITCH none", admin, "UNKNOWN_MIRROR"}, {"MIRROR SWITCH none fence 1", admin, "UNKNOWN_MIRROR"}, {"MIRROR RESUME none", admin, "UNKNOWN_MIRROR"},
	{"SHOW topics", "describe topic:orders", shown + "orders"}, {"SHOW topic orders", "describe topic:orders", "PARTITION"},
	{"SHOW groups", "describe group:clerks", shown + "clerks"}, {"SHOW group clerks", "describe group:clerks", "members"},
	{"SHOW cluster", seesCluster, "BROKER"}, {"SHOW plugins", seesCluster, "filelog"}, {"SHOW bridges", seesCluster, "DATA"},
	{"SHOW clients", seesCluster, "ADDRESS"}, {"SHOW problems no-such-problem", login, "no problems"},
	{"BRIDGE LIST", seesCluster, "bridges"}, {"BRIDGE INFO none", seesCluster, "UNKNOWN_BRIDGE"},
	{"BRIDGE STATE orders f", "describe topic:orders", "topic_id"},
	{`BRIDGE STORE orders {"name":"f","import":{}}`, "produce topic:orders", "PRODUCER_FENCED"},
	{`BRIDGE STORE orders {"name":"f","export":{}}`, "consume topic:orders", "PRODUCER_FENCED"},

	{"BACKUP LIST", backsUp, "root"}, {"BACKUP GROUP clerks", backsUp, "positions"}, {"BACKUP TOPICS", backsUp, "orders"},
	{"BACKUP RELEASE 1", backsUp, "TRANSACTION_BUSY"}, {"BACKUP CUT", backsUp, "orders"}, {"BACKUP COPIES", backsUp, "ends"},
	{"BACKUP LOG id 0", backsUp, "UNKNOWN_TOPIC"}, {"BACKUP READ id 0 0", backsUp, "UNKNOWN_TOPIC"},
	{"BACKUP CHANGES 0 users", backsUp, "root"}, {"BACKUP DELETED group none id", backsUp, "{}"},
	{"RESTORE CHECK 0 2\r\n{}", admin, "+OK"}, {"RESTORE PART 0 1\r\n{", admin, "+OK"}, {"RESTORE BEGIN 0 2\r\n{}", admin, "BAD_NAME"},
	{"RESTORE WRITE 0 2\r\n{}", admin, "BAD_BATCH"}, {"RESTORE GROUP 0 2\r\n{}", admin, "BAD_NAME"},
	{"RESTORE END 0 12\r\n{\"name\":\"a\"}", admin, "has not begun"}, {"RESTORE USERS 0 2\r\n{}", admin, "added"},
	{"RESTORE MIRROR-LIST 0 1\r\n{", admin, "BAD_JSON"}, {"RESTORE MIRROR-TOPIC 0 1\r\n{", admin, "BAD_JSON"},
	{"RESTORE MIRROR-TAIL 0 1\r\n{", admin, "BAD_JSON"}, {"RESTORE MIRROR-REMOVE 0 1\r\n{", admin, "BAD_JSON"},
	{"RESTORE MIRROR-GROUPS 0 1\r\n{", admin, "BAD_JSON"}, {"RESTORE MIRROR-REPORT 0 1\r\n{", admin, "BAD_JSON"},
	{"RESTORE MIRROR-LINK 0 1\r\n{", admin, "BAD_JSON"}, {"RESTORE MIRROR-REPLACE 0 1\r\n{", admin, "BAD_JSON"},
	{"RESTORE MIRROR-USER 0 1\r\n{", admin, "BAD_JSON"},

	{"USER INFO", login, "rules"}, {"USER INFO root", admin, "rules"}, {"USER LIST", admin, "root"},
	{"USER OWNED root", admin, "DATA"}, {"USER OWNED", "describe cluster", "DATA"},
	{"USER ADD new", admin, "DATA"}, {"USER ALTER new admin=false", admin, "DATA"},
	{"ACL ADD new consume topic:>", admin, "+OK"}, {"ACL LIST", admin, "consume"}, {"ACL TEST new consume topic:a", admin, "allowed"},
	{"ACL DELETE new consume topic:>", admin, "+OK"}, {"USER DELETE new", admin, "+OK"},

	{api("INFO", ""), login, "account_info"},
	{api("STREAM.NAMES", ""), "describe topic:S", shown + `"S"`},
	{api("STREAM.LIST", ""), "describe topic:S", shown + `"S"`},
	{api("STREAM.INFO.S", ""), "describe topic:S", "last_seq"},
	{api("STREAM.INFO.shop_orders", ""), "describe topic:shop.orders", "last_seq"},
	{api("STREAM.INFO.missing", ""), "describe topic:missing", "stream not found"},
	{stream("N", ""), "create topic:N; consume topic:N.*", "did_create"},
	{api("STREAM.UPDATE.D", `{"name":"D","subjects":["D.*"],"description":"new"}`), "alter topic:D", `"new"`},
	{api("STREAM.UPDATE.D", `{"name":"D","subjects":["D.*"],"max_msgs":9}`), "alter topic:D; delete topic:D", `"max_msgs":9`},
	{api("STREAM.MSG.GET.S", `{"seq":1}`), "consume topic:S", `"seq":1`},
	{api("STREAM.MSG.DELETE.D", `{"seq":1}`), "delete topic:D", `"success":true`},
	{api("DIRECT.GET.S", `{"seq":1}`), "consume topic:S", treasure},
	{api("DIRECT.GET.S", `{"seq":1,"batch":9}`), "consume topic:S", treasure},
	{api("DIRECT.GET.S", `{"multi_last":["S.*"]}`), "consume topic:S", treasure},
	{api("DIRECT.GET.S.S.b", ""), "consume topic:S", treasure},
	{consumer("D", "new", ""), "consume topic:D; consume group:D:new", "ack_floor"},
	{consumer("D", "pushes", `,"deliver_subject":"live.b"`), "consume topic:D; consume group:D:pushes; produce topic:live.b", "live.b"},
	{consumer("D", "d", `,"description":"new"`), "consume topic:D; consume group:D:d; alter group:D:d", `"new"`},
	{api("CONSUMER.DURABLE.CREATE.D.old", `{"stream_name":"D","config":{"durable_name":"old"}}`), "consume topic:D; consume group:D:old", "ack_floor"},
	{api("CONSUMER.INFO.S.c", ""), "describe topic:S; describe group:S:c", "ack_floor"},
	{api("CONSUMER.NAMES.S", ""), "describe topic:S", "consumers"},
	{api("CONSUMER.LIST.S", ""), "describe topic:S", "consumers"},
	{api("CONSUMER.MSG.NEXT.S.c", "1"), puller, treasure},
	{pub(ack, "+WPI"), puller, "+OK"}, {pub(ack+" "+inbox, "+NXT"), puller, treasure}, {pub(ack+" "+inbox, "+ACK"), puller, "MSG"},
	{pub(ack, "+ACK"), puller, "+OK"}, {pub(ack, "+TERM"), puller, "+OK"}, {pub(ack, "-NAK"), puller, "+OK"},
	{pub("$JS.FC.S.c.1", ""), login, "+OK"}, // it has no answer, and without the permissions no effect
	{api("CONSUMER.PAUSE.D.d", ""), "describe topic:D; alter group:D:d", "paused"},
	{api("CONSUMER.UNPIN.D.d", `{"group":"a"}`), "describe topic:D; alter group:D:d", "priority group does not exist"},
	{api("CONSUMER.RESET.D.d", ""), "consume topic:D; alter group:D:d", "reset_seq"},
	{api("CONSUMER.DELETE.D.d", ""), "describe topic:D; delete group:D:d", "success"},
	{api("STREAM.PURGE.D", ""), "delete topic:D", "purged"},
	{api("STREAM.DELETE.D", ""), "delete topic:D", "success"},

	{system("USER.INFO", ""), login, `"account":"$G"`}, {system("SERVER.PING.HEALTHZ", ""), login, `"status"`},
	{system("SERVER.PING", ""), seesCluster, "statsz"}, {system("SERVER.PING.STATSZ", ""), seesCluster, "statsz"},
	{system("SERVER.PING.VARZ", ""), seesCluster, "max_payload"}, {system("SERVER.PING.CONNZ", ""), seesCluster, "num_connections"},
	{system("SERVER.PING.SUBSZ", ""), seesCluster, "num_subscriptions"}, {system("SERVER.PING.JSZ", ""), seesCluster, "consumers"},
	{system("SERVER.PING.ROUTEZ", ""), seesCluster, "num_routes"}, {system("SERVER.PING.ACCOUNTZ", ""), seesCluster, "$G"},
	{system("SERVER.PING.LEAFZ", ""), seesCluster, "leafnodes"}, {system("SERVER.PING.GATEWAYZ", ""), seesCluster, "outbound_gateways"},
	{system("ACCOUNT.PING.STATZ", ""), seesCluster, "account_statz"}, {system("ACCOUNT.$G.CONNZ", ""), seesCluster, "num_connections"},
	{system("SERVER.PING.KICK", `{"cid":1}`), login, "do not change a server"},

	{"/livez", nothing, "200"}, {"/readyz", nothing, "200"}, {"/healthz", nothing, "200"},
	{"/metrics", seesCluster, "trunkline_"}, {"/varz", seesCluster, "server_id"}, {"/connz", seesCluster, "server_id"}, {"/subsz", seesCluster, "server_id"},
	{"/jsz?consumers=true", seesCluster, "server_id"}, {"/restartz", seesCluster, ""},
	{"/routez", seesCluster, "server_id"}, {"/leafz", seesCluster, "server_id"}, {"/gatewayz", seesCluster, "server_id"},
	{"/accountz", seesCluster, "server_id"}, {"/accstatz", seesCluster, "server_id"},
	{"/debug/pprof/", admin, "Types of profiles"}, {"/debug/pprof/goroutine?debug=1", admin, "goroutine profile"},
	{"/debug/pprof/trace?seconds=0.01", admin, " trace"}, {"/debug/pprof/cmdline", admin, "no such profile"},

	// The console. A form that changes nothing yet needs only the permission to see its topic.
	{"/login/start", nothing, "cannot use that"}, {"/login/callback", nothing, "did not begin"},
	{"/login", nothing, "Password"}, {"POST /login", nothing, "is wrong"}, {"POST /logout", nothing, "Password"}, {"/static/console.js", nothing, "200"},
	{"/", "describe topic:orders", shown + `href="/topics/`}, {"/", "describe group:clerks", shown + `href="/groups/`},
	{"/findings", login, "Health checks"}, {"/findings", seesCluster, shown + "not needed now"},
	{"/topics", "describe topic:orders", shown + ">orders<"}, {"/groups", "describe group:clerks", shown + ">clerks<"},
	{"/topics/orders", "consume topic:orders", treasure}, {"/topics/orders/records/0/0", "consume topic:orders", treasure},
	{"/topics/orders/tail", "consume topic:orders", "/tail/events"}, {"/topics/orders/tail/events", "consume topic:orders", "0 new records"},
	{"/topics/orders/download", "consume topic:orders", treasure},
	{"/topics/orders/records/0/0/edit", "consume topic:orders; produce topic:orders", treasure},
	{"POST /topics/orders/records/0/0/edit value=x", "consume topic:orders; produce topic:orders", "another record"},
	{"/topics/orders/search/events?text=sure", "consume topic:orders", treasure},
	{"/topics/orders/partitions", "describe topic:orders", "Replicas"}, {"/topics/orders/settings", "describe topic:orders", "retention.time"},
	{"/new-topic", "create topic:orders", "retention.time"}, {"POST /new-topic name=orders", "create topic:orders", "TOPIC_EXISTS"},
	{"/topics/orders/publish", "produce topic:orders", "Headers"}, {"POST /topics/orders/publish value=x", "produce topic:orders", "was stored"},
	{"/topics/spare/alter?set.sync=never", "alter topic:spare", "Apply"},
	{"POST /topics/spare/alter set.sync=never", "alter topic:spare", "were changed"},
	{"POST /topics/spare/alter set.retention.time=1h", "alter topic:spare; delete topic:spare", "were changed"},
	{"/topics/spare/empty", "delete topic:spare", "Empty the topic"}, {"POST /topics/spare/empty confirm=spare&ends=0", "delete topic:spare", "were deleted"},
	{"/topics/spare/delete", "delete topic:spare", "Delete topic"}, {"POST /topics/spare/delete confirm=spare", "delete topic:spare", "was deleted"},
	{"/groups/clerks", "describe group:clerks", "Members"}, {"/groups/clerks/settings", "describe group:clerks", "start"},
	{"/groups/orders:failing/letters", "describe group:orders:failing; consume topic:mine", "200"},
	{"/groups/orders:failing/redrive", "alter group:orders:failing; consume topic:orders", "200"},
	{"POST /groups/orders:failing/redrive", "alter group:orders:failing; consume topic:orders", "nothing was redriven"},
	{"/groups/clerks/seek?topic=orders&to=0", "alter group:clerks; consume topic:orders", "Reset offsets"},
	{"/groups/clerks/seek?topic=orders&to=+", "alter group:clerks", "has no position"},
	{"POST /groups/clerks/seek topic=orders&to=0&move=orders/0@0&force=on", "alter group:clerks; consume topic:orders", "were reset"},
	{"/brokers", seesCluster, "running"}, {"/moves", seesCluster, "Pending"}, {"/plugins", seesCluster, "filelog"},
	{"/bridges", seesCluster, "No bridges"}, {"/mirrors", seesCluster, "No mirrors"}, {"/connections", seesCluster, "Host"},
	{"/users", admin, shown + ">root<"}, {"/users/root", admin, "may do everything"},
	{"/new-user", admin, "Password again"}, {"POST /new-user name=root&token=on", admin, "USER_EXISTS"},
	{"POST /users/missing action=consume&resource=topic:a", admin, "UNKNOWN_USER"},
	{"/users/root/password", admin, "New password"}, {"POST /users/root/password password=a&again=b", admin, "differ"},
	{"/users/root/delete", admin, "Delete user"}, {"POST /users/missing/delete confirm=missing", admin, "UNKNOWN_USER"},
	{"/groups/clerks/delete", "delete group:clerks", "Delete the group"}, {"POST /groups/clerks/delete confirm=x", "delete group:clerks", "not the name"},
	{"/transactions", login, "Transactions"}, {"/transactions/none", "describe transaction:none", "UNKNOWN_TRANSACTION"},
	{"/transactions/none/abort?serial=1", "describe transaction:none", "UNKNOWN_TRANSACTION"}, // the browser tests have an id that exists
	{"POST /transactions/none/abort?serial=1", "describe transaction:none", "UNKNOWN_TRANSACTION"},
	{"/topics/S/schedules", "consume topic:S", "allow_msg_schedules"},
	{"/topics/S/cancel?subject=S.a", "consume topic:S; produce topic:S.a", "allow_msg_schedules"},
	{"POST /topics/S/cancel?subject=S.a", "consume topic:S; produce topic:S.a", "allow_msg_schedules"},
	{"/buckets/b/new-key", editsKey, "Add a key"}, {"POST /buckets/b/new-key key=k", editsKey, "exists already"},
	{"/buckets/b/edit-key?key=k", editsKey, treasure}, {"POST /buckets/b/edit-key?key=k revision=99", editsKey, "has changed"},
	{"/buckets/b/delete-key?key=k", editsKey, treasure}, {"POST /buckets/b/delete-key?key=k revision=99", editsKey, "has changed"},
	{"/topics/orders/groups", "describe topic:orders", "this topic"},
	{"/buckets", "describe topic:KV_b", shown + "KV_b"}, {"/buckets/b/keys", readsKeys, treasure}, {"/buckets/b/key?key=k", readsKeys, treasure},
	{"/buckets/b/files", readsFiles, "UNKNOWN_TOPIC"}, {"/buckets/b/file?name=f", readsFiles, "UNKNOWN_TOPIC"},

	// Rows of the API that change something name what does not exist, or are dry runs.
	{"/v1/openapi.yaml", login, "openapi:"},
	{"POST /v1/topics/orders/records x", "produce topic:orders", `"offset"`},
	{"POST /v1/topics/unmade/records?partition=999999 x", "produce topic:unmade; create topic:unmade", "UNKNOWN_PARTITION"},
	{"/v1/topics/orders/records", "consume topic:orders", treasure},
	{"/v1/topics/orders/records?from=earliest&follow&limit=1", "consume topic:orders", treasure},
	{"/v1/topics/S.a/records", "consume topic:S.a; consume topic:S", treasure},
	{"/v1/topics", "describe topic:orders", shown + `"orders"`},
	{`POST /v1/topics {"name":"orders"}`, "create topic:orders", "TOPIC_EXISTS"},
	{"/v1/topics/orders", "describe topic:orders", "partitions"},
	{`PATCH /v1/topics/missing {"settings":{"sync":"never"}}`, "alter topic:missing", "UNKNOWN_TOPIC"},
	{"DELETE /v1/topics/missing", "delete topic:missing", "UNKNOWN_TOPIC"},
	{"/v1/topics/orders/offsets", "describe topic:orders", "high_watermark"},
	{"POST /v1/topics/missing/compact", "alter topic:missing", "UNKNOWN_TOPIC"},
	{"POST /v1/topics/missing/trim?partition=0&before=1", "delete topic:missing", "UNKNOWN_TOPIC"},
	{"/v1/groups", "describe group:clerks", shown + `"clerks"`},
	{`POST /v1/groups {"name":"clerks"}`, "create group:clerks", "GROUP_EXISTS"},
	{"/v1/groups/clerks", "describe group:clerks", "settings"},
	{`PATCH /v1/groups/missing {"settings":{"start":"latest"}}`, "alter group:missing", "UNKNOWN_GROUP"},
	{"DELETE /v1/groups/missing", "delete group:missing", "UNKNOWN_GROUP"},
	{"/v1/groups/clerks/lag", "describe group:clerks", "lag_seconds"},
	{`POST /v1/groups/clerks/seek?dry_run&force {"to":["orders@1"]}`, "alter group:clerks; consume topic:orders", "moves"},
	{"POST /v1/groups/orders:missing/redrive", "alter group:orders:missing; consume topic:orders", "UNKNOWN_GROUP"},
	{"/v1/transactions?all", login, "transactions"}, {"/v1/transactions/none", "describe transaction:none", "UNKNOWN_TRANSACTION"},
	{"POST /v1/transactions/none/abort?serial=1", "produce transaction:none", "UNKNOWN_TRANSACTION"},
	{"POST /v1/topics/orders/records?lines x", "produce topic:orders", `"stored":1`}, {"/v1/topics/orders/groups", "describe topic:orders", "groups"},
	{"/v1/tier", runsCluster, "tier.url"}, {"POST /v1/tier/none/attach", runsCluster, "tier.url"}, {"POST /v1/tier/none/takeover", runsCluster, "tier.url"},
	{"POST /v1/tier/none/release", runsCluster + "; alter topic:none", "UNKNOWN_TOPIC"},
	{"/v1/mirrors", seesCluster, "mirrors"}, {"/v1/mirrors/none", seesCluster, "UNKNOWN_MIRROR"},
	{"POST /v1/mirrors/none/promote", runsCluster, "UNKNOWN_MIRROR"},
	{"/v1/topics/S/schedules", "consume topic:S", "allow_msg_schedules"}, {"DELETE /v1/topics/S/schedules/S.a", "produce topic:S.a", "allow_msg_schedules"},
	{"/v1/buckets", "describe topic:KV_b", shown + "KV_b"}, {"/v1/buckets/b/keys", readsKeys, treasure},
	{"/v1/buckets/b/keys/k", readsKeys, treasure}, {"/v1/buckets/b/keys/k/history", readsKeys, treasure},
	{"PUT /v1/buckets/b/keys/k?revision=9 x", "produce topic:$KV.b.k", "has changed"},
	{"DELETE /v1/buckets/b/keys/k?revision=9", "produce topic:$KV.b.k", "has changed"},
	{"PUT /v1/buckets/none/keys/k x", "produce topic:$KV.none.k", "UNKNOWN_TOPIC"},
	{"/v1/buckets/b/files", readsFiles, "UNKNOWN_TOPIC"}, {"/v1/buckets/b/files/f", readsFiles, "UNKNOWN_TOPIC"},
	{"/v1/users", admin, "root"}, {"/v1/users/root", admin, "logins"}, {`POST /v1/users {"name":"root"}`, admin, "USER_EXISTS"},
	{`PATCH /v1/users/missing {"admin":true}`, admin, "UNKNOWN_USER"}, {"DELETE /v1/users/missing", admin, "UNKNOWN_USER"},
	{"/v1/users/root/rules", admin, "rules"}, {`POST /v1/users/missing/rules {"action":"consume","resource":"topic:a"}`, admin, "UNKNOWN_USER"},
	{"DELETE /v1/users/missing/rules?action=consume&resource=topic:a", admin, "UNKNOWN_USER"},
	{"/v1/cluster", seesCluster, "brokers"}, {"/v1/cluster/moves", seesCluster, "moves"}, {"/v1/cluster/plugins", seesCluster, "filelog"},
	{"/v1/cluster/bridges", seesCluster, "bridges"}, {"/v1/cluster/connections", seesCluster, "connections"},
	{"DELETE /v1/cluster/moves?dry_run", runsCluster, ""}, {"POST /v1/cluster/rebalance?dry_run", runsCluster, ""},
	{"POST /v1/cluster/brokers/9/drain", runsCluster, ""}, {"POST /v1/cluster/brokers/9/undrain", runsCluster, ""},
}

func TestEveryRequestHasARow(t *testing.T) {
	var all []string // the beginnings of requests
	for verb := line.Connect; verb.String() != "?"; verb++ {
		if second := regexp.MustCompile(`^[A-Z]+ ([A-Z|-]+) …`).FindStringSubmatch(verb.Usage()); second != nil {
			for word := range strings.SplitSeq(second[1], "|") {
				all = append(all, verb.String()+" "+word)
			}
		} else if verb.Offered() {
			all = append(all, verb.String())
		}
	}
	for _, table := range []struct{ file, pattern, prefix string }{ // these lists are private
		{"jsapi/api.go", `(?m)^\t"([A-Z.]+)": +\{`, "PUB $JS.API."},
		{"web/web.go", `"GET (/\w+)"`, ""},
		{"web/monitor/monitor.go", `"(/\w+)": `, ""},
	} {
		source, err := os.ReadFile("../../internal/front/" + table.file)
		found := regexp.MustCompile(table.pattern).FindAllSubmatch(source, -1)
		if err != nil || len(found) == 0 {
			t.Fatalf("no requests in %s: %v", table.file, err)
		}
		for _, name := range found {
			all = append(all, table.prefix+string(name[1]))
		}
	}
	for _, name := range all {
		begins := regexp.MustCompile("^" + regexp.QuoteMeta(name) + `($|[ .?])`)
		if !slices.ContainsFunc(rows, func(r row) bool { return begins.MatchString(r.request) }) {
			t.Errorf("%s has no row", name)
		}
	}
}

func TestEveryRouteOfTheAPIHasARow(t *testing.T) {
	source, err := os.ReadFile("../../internal/front/web/api/api.go")
	found := regexp.MustCompile(`\{"([A-Z]+)", "(/v1/[^"]+)"`).FindAllStringSubmatch(string(source), -1)
	if err != nil || len(found) == 0 {
		t.Fatalf("no routes: %v", err)
	}
	for _, route := range found {
		expectRow(t, route[1], route[2])
	}
}

func TestEveryRouteOfTheConsoleHasARow(t *testing.T) {
	source, err := os.ReadFile("../../internal/front/web/console/console.go")
	table := regexp.MustCompile(`(?s)\nvar routes = \[\]route\{\n(.*?)\n\}`).FindSubmatch(source)
	if err != nil || table == nil {
		t.Fatalf("no routes: %v", err)
	}
	for entry := range strings.Lines(string(table[1])) {
		page := regexp.MustCompile(`^\t\{"(/[^"]*)", .*", (true|false), `).FindStringSubmatch(entry)
		if page == nil {
			t.Fatalf("this test cannot read the route %s", entry)
		}
		if expectRow(t, "GET", strings.TrimSuffix(page[1], "{$}")); page[2] == "true" {
			expectRow(t, "POST", page[1])
		}
	}
	for _, route := range regexp.MustCompile(`mux\.Handle(?:Func)?\("(?:([A-Z]+) )?(/[^"]+)"`).FindAllStringSubmatch(string(source), -1) {
		expectRow(t, cmp.Or(route[1], "GET"), route[2])
	}
}

// expectRow fails unless a row has a request for a pattern of http.ServeMux.
func expectRow(t *testing.T, method, pattern string) {
	t.Helper()
	path := regexp.MustCompile(`\{\w+\}`).ReplaceAllString(pattern, "[^/ ?]+")
	begins := regexp.MustCompile("^" + strings.TrimPrefix(method+" ", "GET ") + path + `($|[ ?])`)
	if !slices.ContainsFunc(rows, func(r row) bool { return begins.MatchString(r.request) }) {
		t.Errorf("%s %s has no row", method, pattern)
	}
}

// tryRequests tries all rows at each broker. In a cluster, that is once at the leader and once through another broker.
func tryRequests(w *world) {
	w.do("TOPIC CREATE orders", "SEND orders "+treasure, "TOPIC CREATE mine", "TOPIC CREATE shop.orders", "GROUP CREATE clerks", "GROUP SEEK clerks orders@0",
		"GROUP CREATE orders:failing share=records ack=explicit dead_letter=mine",
		stream("S", ""), consumer("S", "c", ""), "SEND S.a "+treasure, strings.Repeat("SEND S.b "+treasure+"\r\n", 8))
	w.do(api("STREAM.CREATE.KV_b", `{"name":"KV_b","subjects":["$KV.b.>"],"max_msgs_per_subject":1}`), "SEND $KV.b.k "+treasure)
	for i, b := range w.brokers {
		w.do("TOPIC CREATE doomed", "SEND doomed x", stream("D", ""), "SEND D.a x", consumer("D", "d", ""), "GROUP CREATE idle",
			"GROUP CREATE orders:idle share=records ack=explicit", "TOPIC CREATE spare")
		reply, all := w.replyOf(w.do(api("CONSUMER.MSG.NEXT.S.c", "1"))), slices.Clone(rows)
		for i := range all {
			all[i].request = strings.ReplaceAll(all[i].request, ack, reply)
		}
		if i == 0 {
			tryRefused(w, all)
		}
		w.at = b
		for _, r := range all {
			r.tryAllowed(w)
			if r.want == "+OK" || r.want == "success" || r.want == "did_create" {
				w.awaitTopic(r.request)
			}
		}
		w.do("TOPIC DELETE new", "TOPIC DELETE tap", "TOPIC DELETE sent", "TOPIC DELETE produced", "TOPIC DELETE N",
			"GROUP DELETE new", "GROUP DELETE orders:new", "GROUP DELETE orders:idle")
	}
}

// snapshot describes the topics, the groups and the consumer S:c.
func (w *world) snapshot() string {
	var all string
	w.eventually(w.brokers[0], w.root, "TOPIC LIST", func(got string) bool { all = got; return !strings.Contains(got, `"state":"down"`) })
	all += w.do("GROUP LIST", "GROUP INFO idle", "GROUP INFO orders:idle", "COMMITTED idle", api("CONSUMER.INFO.S.c", ""), api("CONSUMER.INFO.D.d", ""))
	lasting := regexp.MustCompile(`"(name|log_start|high_watermark|offset|num_ack_pending|description)":[^,]*|"settings":\{[^}]*`)
	return strings.Join(lasting.FindAllString(all, -1), " ")
}

// rules returns what a request needs. In a cluster, where a change of users is slow, they are for all names.
func (r row) rules(w *world) []string {
	switch {
	case !strings.Contains(r.needs, " "):
		return nil
	case len(w.brokers) == 1:
		return strings.Split(r.needs, "; ")
	}
	return slices.Compact(strings.Split(widen(r.needs), "; "))
}

func widen(rules string) string { return regexp.MustCompile(`:[^;]*`).ReplaceAllString(rules, ":>") }

// tryRefused tries requests without a login, without each of their permissions, and with each of them denied.
func tryRefused(w *world, all []row) {
	listener, before := w.dial(w.root), w.snapshot()
	listener.ask("SUB live.> 1")
	everything := w.add("everything", allActions+" topic:>", allActions+" group:>", "describe,alter cluster")
	byRule := map[string][]row{}
	for _, r := range all {
		if r.needs != nothing {
			r.tryRefused(w, user{}, "without a login")
		}
		if r.needs == admin || r.needs == backsUp {
			r.tryRefused(w, everything, "with all other rules")
		}
		r.tryWithBackupRule(w)
		for i, rule := range r.rules(w) {
			others := slices.Delete(r.rules(w), i, i+1)
			if on, ok := strings.CutPrefix(rule, "describe"); !ok || !strings.Contains(strings.Join(others, ""), on) { // each action includes describe
				r.tryRefused(w, w.with(others...), "without "+rule)
			}
			byRule[widen(rule)] = append(byRule[widen(rule)], r)
		}
	}
	for rule, some := range byRule {
		w.acl("ADD", everything, rule+" deny=true")
		for _, r := range some {
			r.tryRefused(w, everything, "denied "+rule)
		}
		w.acl("DELETE", everything, rule+" deny=true")
	}
	if after := w.snapshot(); after != before {
		w.Errorf("refused requests have changed\n%s to\n%s", before, after)
	}
	w.lacks(listener.ask(""), "MSG")
}

func (r row) tryRefused(w *world, u user, how string) {
	for _, w.at = range w.brokers {
		got := r.try(w, u)
		refused := strings.Contains(got, notAllowed)
		if hidden, isList := strings.CutPrefix(r.want, shown); u == (user{}) {
			refused = strings.Contains(got, "NOT_AUTHENTICATED") && !strings.Contains(got, "PONG")
		} else if isList {
			refused = !refused && !strings.Contains(got, hidden)
		}
		if !refused || strings.Contains(got, treasure) {
			w.Errorf("%q %s: %s", r.request, how, got)
		}
	}
}

// tryAllowed tries a request with its permissions and no others.
func (r row) tryAllowed(w *world) {
	u := w.with(r.rules(w)...)
	switch r.needs {
	case nothing:
		u = user{}
	case admin:
		u = w.root
	}
	got := r.try(w, u)
	if !strings.Contains(got, strings.TrimPrefix(r.want, shown)) || strings.Contains(got, notAllowed) ||
		r.needs != nothing && strings.Contains(got, "NOT_AUTHENTICATED") {
		w.Errorf("%q with %s: want %q, got %s", r.request, r.needs, r.want, got)
	}
}

var overHTTP = regexp.MustCompile(`^(?:(POST|PUT|PATCH|DELETE) )?(/\S*) ?(.*)$`)

func (r row) try(w *world, u user) string {
	parts := overHTTP.FindStringSubmatch(r.request)
	if parts == nil {
		return w.ask(u, r.request)
	}
	q, _ := http.NewRequestWithContext(w.Context(), parts[1], "http://"+w.at.HTTP+parts[2], strings.NewReader(parts[3]))
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if u.token != "" {
		q.Header.Set("Authorization", "Bearer "+u.token)
	}
	transport := &http.Transport{DialContext: w.at.DialContext, DisableKeepAlives: true}
	answer, err := (&http.Client{Transport: transport, Timeout: harness.Patience}).Do(q)
	if err != nil {
		w.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	if strings.Contains(parts[2], "/events") && answer.StatusCode == http.StatusOK { // the console reports a refusal in the first event
		event, _ := bufio.NewReader(answer.Body).ReadString('\n')
		return strings.Replace(event, `"end":"Not allowed`, notAllowed, 1)
	}
	body, _ := io.ReadAll(answer.Body)
	codes := map[int]string{http.StatusUnauthorized: "NOT_AUTHENTICATED", http.StatusForbidden: notAllowed}
	return fmt.Sprint(answer.StatusCode, " ", codes[answer.StatusCode], " ", string(body))
}
