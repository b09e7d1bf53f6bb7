package line

import (
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
)

// Verb is a verb of the protocol, client to server.
type Verb uint8

// The verbs. Unknown stands for any other first word.
const (
	Unknown Verb = iota
	Connect
	Ping
	Pong
	Pub
	HPub
	Sub
	Unsub
	OK
	Err
	Info
	Help
	Send
	Get
	Quit
	Topic
	Metadata
	Produce
	Fetch
	Offsets
	Plugin
	ProducerID
	Join
	Accept
	Leave
	Commit
	Committed
	Group
	Cluster
	Bridge
	Peer // between brokers only: not offered to clients
	Locate
	Auth
	User
	ACL
	Backup
	Restore
	Txn
	Bucket
	Begin
	Abort
	Schedule
	Tier
	Mirror
	Providers
	Consume
	Show
	verbCount
)

// shape says how to parse the rest of a verb's control line, and whether a payload follows.
type shape uint8

const (
	fields  shape = iota // blank-separated fields
	rest                 // everything after the verb is one argument
	text                 // SEND: an address, one blank, data to the line end
	payload              // fields, the last one the payload's size
	headers              // fields, the last two the header's and the total size
	maybe                // FETCH and TOPIC: a payload follows where the only field is a number
)

var verbs = [verbCount]struct {
	name     string
	shape    shape
	min, max int // fields before the sizes, of the verbs that carry a payload
	usage    string
	offered  bool
}{
	Unknown:    {name: "?"},
	Connect:    {"CONNECT", rest, 0, 0, `CONNECT {"verbose":true}`, true},
	Ping:       {"PING", fields, 0, 0, "PING", true},
	Pong:       {"PONG", fields, 0, 0, "PONG", true},
	Pub:        {"PUB", payload, 1, 2, "PUB <address> [reply-to] <#bytes>", true},
	HPub:       {"HPUB", headers, 1, 2, "HPUB <address> [reply-to] <#header> <#total>", true},
	Sub:        {"SUB", fields, 0, 0, "SUB <address> [group] <sid>", true},
	Unsub:      {"UNSUB", fields, 0, 0, "UNSUB <sid> [max]", true},
	OK:         {"+OK", rest, 0, 0, "+OK", true},
	Err:        {"-ERR", rest, 0, 0, "-ERR", true},
	Info:       {"INFO", rest, 0, 0, "INFO {json}", true},
	Help:       {"HELP", fields, 0, 0, "HELP [name]", true},
	Send:       {"SEND", text, 0, 0, "SEND <address> <text>", true},
	Get:        {"GET", fields, 0, 0, "GET <address> [count]", true},
	Quit:       {"QUIT", fields, 0, 0, "QUIT", true},
	Topic:      {"TOPIC", maybe, 0, 0, "TOPIC CREATE|LIST|INFO|GROUPS|ALTER|TRIM|COMPACT|DELETE …", true},
	Metadata:   {"METADATA", fields, 0, 0, "METADATA [topic…]", true},
	Produce:    {"PRODUCE", payload, 1, 5, "PRODUCE <topic>/<partition> [acks=0|1|all] [timeout=<time>] [plan=<version>] [chain=<number>] <#bytes>", true},
	Fetch:      {"FETCH", maybe, 0, 0, "FETCH <topic>/<partition>@<offset>… [max=<size>] [wait=<time>] [min=<size>], or FETCH <#bytes> and JSON", true},
	Offsets:    {"OFFSETS", fields, 0, 0, "OFFSETS <topic>[/<partition>][@<position>]", true},
	Plugin:     {"PLUGIN", fields, 0, 0, "PLUGIN LIST|INFO|RELOAD …", true},
	Join:       {"JOIN", fields, 0, 0, "JOIN <group> <topic|pattern>… [member=<id>] [session=<time>]", true},
	Consume:    {"CONSUME", fields, 0, 0, "CONSUME <group> <topic|pattern>…", true},
	Show:       {"SHOW", fields, 0, 0, "SHOW topics|topic|groups|group|cluster|plugins|bridges|clients|problems …", true},
	Accept:     {"ACCEPT", fields, 0, 0, "ACCEPT <group> <generation>", true},
	Leave:      {"LEAVE", fields, 0, 0, "LEAVE <group>", true},
	Begin:      {"BEGIN", fields, 0, 0, "BEGIN [id=<name> [after=<serial>]] [timeout=<time>]", true},
	Abort:      {"ABORT", fields, 0, 0, "ABORT", true},
	Committed:  {"COMMITTED", fields, 0, 0, "COMMITTED <group> [topic]", true},
	Group:      {"GROUP", fields, 0, 0, "GROUP CREATE|LIST|INFO|LAG|ALTER|SEEK|REDRIVE|DELETE|RESTORE …", true},
	Txn:        {"TXN", fields, 0, 0, "TXN LIST|INFO|ABORT …", true},
	Schedule:   {"SCHEDULE", fields, 0, 0, "SCHEDULE LIST|CANCEL …", true},
	Tier:       {"TIER", fields, 0, 0, "TIER LIST|ATTACH|RELEASE|TAKEOVER …", true},
	Mirror:     {"MIRROR", fields, 0, 0, "MIRROR LIST|INFO|PROMOTE|SWITCH|RESUME …", true},
	Bucket:     {"BUCKET", fields, 0, 0, "BUCKET LIST|KEYS|GET|HISTORY|FILES|READ …", true},
	Bridge:     {"BRIDGE", fields, 0, 0, "BRIDGE LIST|INFO …", true},
	ProducerID: {"PRODUCERID", fields, 0, 0, "PRODUCERID [<id> <epoch>]", true},
	Commit: {"COMMIT", fields, 0, 0,
		"COMMIT <group> <generation> <topic>/<partition>@<next>…, or COMMIT <group> [address…] after CONSUME, or COMMIT after BEGIN", true},
	Cluster: {"CLUSTER", fields, 0, 0,
		"CLUSTER INFO|CLIENTS|SCHEMAS|PROVIDERS|ELECT|CONFIRM|MOVES|REBALANCE|DRAIN|UNDRAIN|MOVE|CANCEL|REMOVE|RESTART-CHECK …", true},
	Locate:    {"LOCATE", payload, 1, 1, "LOCATE <topic> <#bytes>", true},
	Auth:      {"AUTH", rest, 0, 0, "AUTH <user> <password>, or AUTH <token>", true},
	Providers: {"PROVIDERS", fields, 0, 0, "PROVIDERS", true},
	User:      {"USER", fields, 0, 0, "USER ADD|ALTER|DELETE|LIST|INFO|OWNED|TEST …", true},
	ACL:       {"ACL", fields, 0, 0, "ACL ADD|DELETE|LIST|TEST …", true},
	Backup:    {"BACKUP", fields, 0, 0, "BACKUP LIST|GROUP|TOPICS|CUT|RELEASE|COPIES|LOG|READ|CHANGES|DELETED …", true},
	Restore:   {"RESTORE", payload, 2, 2, "RESTORE CHECK|BEGIN|WRITE|GROUP|END|USERS|PART … <#bytes>", true},
	Peer:      {name: "PEER", shape: rest},
}

// String returns the verb in capitals.
func (v Verb) String() string {
	if v >= verbCount {
		return "?"
	}
	return verbs[v].name
}

// Usage is the verb's grammar on one line, empty where the verb is not offered.
func (v Verb) Usage() string {
	if v >= verbCount {
		return ""
	}
	return verbs[v].usage
}

// Offered reports whether this version serves the verb.
func (v Verb) Offered() bool { return v < verbCount && verbs[v].offered }

// Lookup returns the verb with this name in any case, or Unknown.
func Lookup(word []byte) Verb {
	for v := Connect; v < verbCount; v++ {
		if equalFold(word, verbs[v].name) {
			return v
		}
	}
	return Unknown
}

// lookupFast is Lookup with the verbs of the hot path first.
func lookupFast(word []byte) Verb {
	switch {
	case equalFold(word, "PUB"):
		return Pub
	case equalFold(word, "HPUB"):
		return HPub
	case equalFold(word, "SEND"):
		return Send
	case equalFold(word, "PING"):
		return Ping
	}
	return Lookup(word)
}

// equalFold compares b with an upper-case ASCII word.
func equalFold(b []byte, upper string) bool {
	if len(b) != len(upper) {
		return false
	}
	for i := range b {
		c := b[i]
		if 'a' <= c && c <= 'z' {
			c -= 'a' - 'A'
		}
		if c != upper[i] {
			return false
		}
	}
	return true
}

// Nearest returns the verb that word was probably meant to be, or Unknown. The word begins with that verb, differs
// from it by at most two typing errors, or is its name in SQL.
func Nearest(word []byte) Verb {
	if equalFold(word, "ROLLBACK") {
		return Abort
	}
	var names []string
	for v := Connect; v < verbCount; v++ {
		name := verbs[v].name
		if !verbs[v].offered || v == OK || v == Err {
			continue
		}
		if len(word) > len(name) && len(name) > 2 && equalFold(word[:len(name)], name) {
			return v
		}
		names = append(names, name)
	}
	return Lookup([]byte(typo.Nearest(strings.ToUpper(string(word)), names, 2)))
}
