package lint

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	ruleLayer   = "a package imports what its row allows"
	ruleRow     = "a package has a row in the table of layers"
	ruleModule  = "a module stays in the packages that are meant to know it"
	ruleService = "front ends reach topics and groups only through the service"
	rulePure    = "protocol is pure"
)

// layers says for each package outside server/internal which of ours it may import. An entry stands for itself and
// everything below it.
var layers = map[string][]string{
	"docs/reference":        {},
	"protocol":              {},
	"protocol/errcode":      {},
	"protocol/record":       {},
	"protocol/record/codec": {"protocol/record"},
	"protocol/partition":    {},
	"protocol/topicsetting": {},
	"protocol/journal":      {"protocol/kafkalog", "protocol/record"},
	"protocol/kafkalog":     {"protocol/partition", "protocol/record"},
	"protocol/timestamp":    {},
	"protocol/address": {
		"protocol/errcode", "protocol/partition", "protocol/record", "protocol/timestamp", "internal/rules/patterntree",
	},
	"protocol/internal/headerblock":    {"protocol/errcode", "protocol/record", "protocol/timestamp"},
	"protocol/line":                    {"protocol/internal/headerblock", "protocol/errcode", "protocol/record", "protocol/timestamp"},
	"protocol/answer":                  {"protocol/errcode", "protocol/partition", "protocol/record", "protocol/timestamp"},
	"protocol/storeframe":              {"protocol/record"},
	"protocol/natslib":                 {"protocol/errcode", "protocol/line"},
	"protocol/jetstream":               {"protocol/errcode", "protocol/internal/headerblock", "protocol/partition", "protocol/record"},
	"protocol/pluginpb/storage/v1":     {},
	"protocol/pluginpb/partitioner/v1": {},
	"protocol/pluginpb/metadata/v1":    {},
	"protocol/pluginpb/bridge/v1":      {},
	"protocol/pluginpb/auth/v1":        {},
	"protocol/pluginpb/objects/v1":     {},

	"plugins/internal/handshake": {},
	"plugins/internal/failpoint": {},
	"plugins/internal/fixture":   {},
	"plugins/internal/rpcerror":  {},
	"plugins/internal/retention": {},
	"plugins/storage":            {"protocol"},
	"plugins/partitioner":        {"protocol"},
	"plugins/metadata":           {"protocol"},
	"plugins/objects":            {},
	"plugins/auth":               {},
	"plugins/metadata/history":   {"plugins/metadata"},
	"plugins/bridge":             {"protocol"},
	"plugins/bridge/bridgerpc":   {"plugins/bridge", "protocol"},
	// A client of both sides.
	"plugins/bridge/nats": {"plugins/bridge", "protocol", "clients/go"},

	"plugins/storage/storagerpc":         {"plugins/storage", "protocol", "plugins/internal/rpcerror"},
	"plugins/partitioner/partitionerrpc": {"plugins/partitioner", "protocol", "internal/rules/partitioning", "plugins/internal/rpcerror"},
	"plugins/auth/authrpc":               {"plugins/auth", "protocol", "plugins/internal/rpcerror"},
	"plugins/metadata/metadatarpc":       {"plugins/metadata", "protocol", "plugins/internal/rpcerror"},

	"plugins/objects/internal/body": {},
	"plugins/objects/objectsrpc":    {"plugins/objects", "protocol", "plugins/internal/rpcerror"},
	"plugins/objects/objectstest":   {"plugins/objects"},
	"plugins/objects/dir":           {"plugins/objects"},
	"plugins/objects/s3":            {"plugins/objects"},

	// What ships is written as a third party's plugin is: contract, protocol, and a file system.
	"plugins/storage/filelog":         {"plugins/storage", "plugins/internal/retention", "protocol", "plugins/internal/failpoint"},
	"plugins/storage/archive":         {"plugins/storage", "plugins/internal/retention", "protocol"},
	"plugins/storage/memory":          {"plugins/storage", "plugins/internal/retention", "protocol"},
	"plugins/partitioner/jump":        {"plugins/partitioner", "protocol"},
	"plugins/partitioner/declarative": {"plugins/partitioner", "protocol"},
	"plugins/metadata/embedded":       {"plugins/metadata", "protocol"},
	"plugins/metadata/zookeeper":      {"plugins/metadata", "protocol"},
	"plugins/metadata/etcd":           {"plugins/metadata"},

	"plugins/auth/oidc":          {"plugins/auth", "protocol"},
	"plugins/auth/oidc/oidctest": {},

	"plugins/storage/storagetest":         {"plugins/storage", "plugins/storage/stream", "protocol"},
	"plugins/partitioner/partitionertest": {"plugins/partitioner", "protocol"},
	"plugins/auth/authtest":               {"plugins/auth"},
	"plugins/metadata/metadatatest":       {"plugins/metadata", "protocol"},
	// It runs servers and knows no client; tests of the whole server use it, too.
	"plugins/metadata/zookeeper/zookeepertest": {},
	"plugins/metadata/etcd/etcdtest":           {},

	"plugins/storage/logdir": {"plugins/storage", "plugins/internal/retention", "plugins/internal/failpoint", "protocol"},
	// It has the options of logdir, so that both kinds of logs are opened in the same way.
	"plugins/storage/stream":       {"plugins/storage", "plugins/storage/logdir", "protocol"},
	"plugins/host":                 {"plugins/internal/handshake"},
	"plugins/sdk":                  {"plugins", "protocol"},
	"plugins/sdk/examples":         {},
	"plugins/sdk/examples/apikey":  {"plugins"},
	"plugins/sdk/examples/flat":    {"plugins"},
	"plugins/sdk/examples/pins":    {"plugins", "protocol"},
	"plugins/sdk/examples/prefix":  {"plugins", "protocol"},
	"plugins/sdk/examples/onefile": {"plugins", "protocol"},
	"plugins/sdk/examples/journal": {"plugins", "protocol"},
	"plugins/sdk/plugintest":       {"plugins", "protocol"},

	// Packages outside of internal may import these without an entry in their row; see also frontMayShared and knows.
	"internal/rules/access":       {"protocol", "internal/rules/group", "internal/admin/typo"},
	"internal/system/backoff":     {},
	"internal/payload/natsbucket": {"protocol"},
	"internal/buildinfo":          {},
	"internal/config/configlist":  {},
	"internal/admin/command": {
		"protocol", "internal/rules/access", "internal/rules/group", "internal/admin/request", "internal/rules/switchover",
		"internal/admin/typo", "internal/rules/partitioning", "docs/reference",
	},
	"internal/admin/doctor": {
		"protocol", "internal/system/backoff", "internal/rules/group", "internal/admin/request", "internal/rules/switchover",
		"internal/admin/words",
	},
	"internal/admin/table":        {"protocol", "internal/rules/group", "internal/rules/partitioning", "internal/admin/doctor", "internal/admin/words"},
	"internal/admin/words":        {"protocol"},
	"internal/rules/group":        {"protocol", "internal/rules/offsetrange"},
	"internal/rules/offsetrange":  {"protocol"},
	"internal/rules/patterntree":  {},
	"internal/system/wake":        {},
	"internal/system/iolock":      {},
	"internal/system/logio":       {"protocol", "plugins/storage"},
	"internal/rules/sequence":     {"protocol"},
	"internal/rules/msgid":        {"protocol"},
	"internal/config/oauthflow":   {"protocol"},
	"internal/system/fairtimeout": {},
	"internal/payload/recordjson": {"protocol"},
	"internal/payload/recordsize": {"protocol"},
	"internal/system/reopen":      {"internal/system/backoff"},
	"internal/admin/request": {
		"protocol", "internal/rules/access", "internal/rules/group", "internal/admin/request/backup",
		"internal/admin/request/bridging", "internal/rules/partitioning", "internal/rules/sequence", "internal/rules/setting",
		"internal/rules/switchover",
	},
	"internal/admin/request/backup": {
		"protocol", "internal/rules/access", "internal/rules/group", "internal/rules/offsetrange", "internal/admin/request/bridging",
		"internal/rules/sequence", "internal/rules/setting", "internal/rules/switchover",
	},
	"internal/admin/restorelog":       {"protocol", "internal/admin/request/backup"},
	"internal/admin/request/bridging": {"protocol", "internal/rules/sequence"},
	"internal/rules/retention":        {},
	"internal/config/secretfile":      {"internal/system/smallfile"},
	"internal/system/smallfile":       {},
	"internal/testcert":               {},
	"internal/testenv":                {},
	"internal/rules/partitioning":     {"protocol"},
	"internal/rules/setting":          {"protocol", "internal/rules/partitioning", "internal/rules/patterntree"},
	"internal/system/dirent":          {},
	"internal/config/tlsconf":         {"internal/system/smallfile"},
	"internal/payload/tombstone":      {"protocol", "internal/system/backoff"},
	"internal/admin/typo":             {},
	"internal/rules/switchover":       {},
	"internal/system/sys":             {},
	"internal/system/vfs":             {"internal/system/backoff", "internal/system/sys"},
	"internal/system/vfs/crashfs":     {"internal/system/vfs"},
	"internal/system/vfs/faultfs":     {"internal/system/vfs"},

	"internal/payload/schema":              {"internal/payload/recordjson", "internal/system/iolock", "internal/admin/typo"},
	"internal/payload/schema/registrytest": {},
	"internal/payload/where":               {"internal/payload/recordjson"},

	"clients/internal/scripted":      {},
	"clients/go":                     {"protocol", "clients/internal", "clients/go/internal"},
	"clients/go/internal/fault":      {"protocol"},
	"clients/go/internal/fetch":      {"protocol", "clients/go/internal/fault", "clients/go/internal/link"},
	"clients/go/internal/link":       {"protocol", "clients/go/internal/fault"},
	"clients/go/internal/member":     {"protocol", "clients/go/internal/fault", "clients/go/internal/link"},
	"clients/go/internal/publish":    {"protocol", "clients/go/internal/fault"},
	"clients/go/internal/producer":   {"protocol", "clients/go/internal/fault", "clients/go/internal/link", "clients/go/internal/publish"},
	"clients/go/internal/resume":     {"protocol"},
	"clients/go/internal/loopback":   {},
	"clients/go/tlfake":              {"protocol", "clients/go/internal/loopback"},
	"clients/go/tltest":              {},
	"clients/examples/group":         {"clients/go"},
	"clients/examples/queue":         {},
	"clients/examples/transaction":   {"clients/go"},
	"clients/trunkline":              {"clients/cli/program"},
	"clients/cli/program":            {"protocol", "clients/go", "clients/cli", "clients/internal"},
	"clients/cli/internal/bulk":      {"protocol", "clients/go"},
	"clients/cli/internal/backupcmd": {"protocol", "clients/go", "clients/cli/internal/platform", "clients/cli/internal/shell"},
	"clients/cli/internal/bridgecmd": {"protocol", "clients/go", "clients/cli/internal/shell"},
	"clients/cli/internal/clustercmd": {
		"protocol", "clients/go", "clients/cli/internal/platform", "clients/cli/internal/target", "clients/cli/internal/shell",
	},
	"clients/cli/clitest":           {"protocol", "clients/go", "clients/cli"},
	"clients/cli/internal/remote":   {"protocol", "clients/go"},
	"clients/cli/internal/exact":    {"clients/go"},
	"clients/cli/internal/format":   {"protocol", "clients/go"},
	"clients/cli/internal/lines":    {"protocol", "clients/go"},
	"clients/cli/internal/logcmd":   {"protocol", "clients/go", "clients/cli/internal/platform", "clients/cli/internal/shell"},
	"clients/cli/internal/measure":  {"clients/go"},
	"clients/cli/internal/platform": {},
	"clients/cli/internal/plugincmd": {
		"protocol", "clients/go", "clients/cli/internal/platform", "clients/cli/internal/skeleton", "clients/cli/internal/shell",
	},
	"clients/cli/internal/profile":   {"clients/go"},
	"clients/cli/internal/target":    {"protocol", "clients/go", "clients/cli/internal/profile", "clients/cli/internal/savedlogin"},
	"clients/cli/internal/usercmd":   {"protocol", "clients/go", "clients/cli/internal/target", "clients/cli/internal/shell"},
	"clients/cli/internal/skeleton":  {"plugins/sdk/examples"},
	"clients/cli/internal/multisub":  {"clients/go"},
	"clients/cli/internal/topiccopy": {"protocol", "clients/go", "clients/cli/internal/bulk", "clients/cli/internal/lookup"},

	"clients/cli/internal/savedlogin": {"protocol", "clients/cli/internal/platform", "clients/cli/internal/profile"},
	"clients/cli/internal/logincmd": {
		"clients/go", "clients/cli/internal/savedlogin", "clients/cli/internal/shell", "clients/cli/internal/target",
	},

	"clients/cli/internal/lookup": {"protocol", "clients/go"},
	"clients/cli/internal/shell": {
		"protocol", "clients/go", "clients/cli/internal/lookup",
		"clients/cli/internal/platform", "clients/cli/internal/profile", "clients/cli/internal/target",
	},
	"clients/cli/internal/topiccmd": {
		"protocol", "clients/go", "clients/cli/internal/clustercmd", "clients/cli/internal/lookup",
		"clients/cli/internal/shell", "clients/cli/internal/target", "clients/cli/internal/topiccopy",
	},
	"clients/cli/internal/bucketcmd": {"protocol", "clients/go", "clients/cli/internal/format", "clients/cli/internal/shell"},
	"clients/cli/internal/txncmd":    {"protocol", "clients/go", "clients/cli/internal/shell"},
	"clients/cli/internal/mirrorcmd": {"protocol", "plugins/bridge", "clients/go", "clients/cli/internal/shell", "clients/cli/internal/target"},
	"clients/cli/internal/groupcmd": {
		"protocol", "clients/go", "clients/cli/internal/bridgecmd", "clients/cli/internal/lookup",
		"clients/cli/internal/shell", "clients/cli/internal/platform",
	},
	"clients/cli/internal/recordcmd": {
		"protocol", "clients/go", "clients/cli/internal/bulk", "clients/cli/internal/exact", "clients/cli/internal/format",
		"clients/cli/internal/lookup", "clients/cli/internal/shell", "clients/cli/internal/lines", "clients/cli/internal/measure",
		"clients/cli/internal/platform", "clients/cli/internal/multisub",
	},

	"packaging/internal/image":   {},
	"packaging/internal/notices": {},

	"server/trunkline-server":    {"server/internal/program"},
	"server/test/harness":        {"clients", "plugins/metadata/zookeeper/zookeepertest", "protocol"},
	"server/test/harness/kafkad": {"server/test/harness"},
	"server/test/harness/testcluster": {
		"server/test/harness", "clients/go", "plugins/metadata/zookeeper/zookeepertest",
		"plugins/metadata/etcd/etcdtest", "plugins/auth", "protocol",
	},
	"server/test/harness/kafkaconn":    {"server/test/harness", "protocol"},
	"server/test/harness/cputime":      {},
	"server/test/harness/paused":       {},
	"server/test/harness/sim":          {"server/test/harness", "server/internal", "plugins", "protocol"},
	"server/test/harness/sim/memnet":   {},
	"server/test/harness/sim/memstore": {"plugins/metadata"},
	"server/test/harness/scenario":     {"server/test/harness", "clients", "protocol"},
	"server/test/harness/manual":       {},
	"server/test/combined/model":       {},
	"server/test/harness/natsd":        {"server/test/harness"},
	"server/test/harness/trouble":      {"server/test/harness", "server/internal/broker"},

	"server/test/harness/tokenclients":  {"server/test/harness", "clients/go"},
	"server/test/harness/s3server":      {},
	"server/test/harness/membroker":     {"server/test/harness/sim/memstore", "server/internal", "plugins", "protocol"},
	"server/test/harness/sim/membucket": {"plugins/objects"},
}

// serverFolders are the folders of server/internal, from the top layer to the lowest. A package may import its own folder,
// those after it, the contracts of plugins and the protocol.
var serverFolders = []string{
	"program", "mirror", "quorum", "front", "service", "coordinator", "cluster", "broker", "replication", "log", "catalog", "placement",
	"replica", "classicgroup", "txn", "peer", "live", "datadir", "transport", "budget", "taskset", "runningsum", "transform", "seeded",
	"carry", "lint",
}

// frontMay is what front ends may import of the server. They see the log only through service/handle. Package classicgroup has
// the messages of Kafka's groups.
var frontMay = []string{"front", "service", "live", "carry", "classicgroup", "txn", "transport", "budget", "runningsum"}

// rowOf returns what a package may import.
func rowOf(pkg string, layers map[string][]string) (row []string, ok bool) {
	const server = "server/internal/"
	at := slices.IndexFunc(serverFolders, func(folder string) bool { return below(pkg, server+folder) })
	if at < 0 {
		row, ok = layers[pkg]
		return row, ok
	}
	for _, folder := range serverFolders[at:] {
		row = append(row, server+folder)
	}
	if serverFolders[at] == "mirror" || serverFolders[at] == "program" { // a mirror and plugin install are clients of the server
		row = append(row, "clients/go")
	}
	return append(row, "plugins", "protocol"), true
}

func rowAllows(row []string, pkg, imported string) bool {
	isShared := below(imported, "internal") && !below(pkg, "internal")
	return isShared || belowAny(imported, row)
}

// frontMayShared is what front ends may import of the root's internal: requests, names and helpers without state.
var frontMayShared = []string{
	"admin/command", "admin/request", "admin/table", "admin/words", "config/oauthflow", "config/tlsconf", "payload/natsbucket",
	"payload/recordjson", "payload/schema", "payload/tombstone", "payload/where", "rules/access", "rules/group", "rules/partitioning",
	"rules/sequence", "rules/setting", "rules/switchover", "system/backoff", "system/iolock", "system/wake",
}

// bypassesService reports whether an import breaks the division between the front ends and the service.
func bypassesService(pkg, imported string) bool {
	if !below(pkg, "server/internal/front") {
		return false
	}
	if name, ok := strings.CutPrefix(imported, "server/internal/"); ok {
		return !belowAny(name, frontMay)
	}
	if name, ok := strings.CutPrefix(imported, "internal/"); ok {
		return !belowAny(name, frontMayShared)
	}
	return belowAny(imported, []string{"plugins/storage", "plugins/metadata"})
}

// composers are the packages that put the implementations of plugins together.
var composers = []string{
	"server/internal/mirror", "server/internal/mirror/standby", "server/internal/program", "server/internal/program/inprocess",
	"server/internal/program/server", "server/internal/quorum", "plugins/sdk", "server/test/harness/sim", "server/test/harness/membroker",
}

// implementations are reached through their contract by all packages but the composers.
var implementations = []string{"plugins/storage/filelog", "plugins/storage/memory", "plugins/storage/archive", "plugins/partitioner/jump",
	"plugins/partitioner/declarative", "plugins/metadata/embedded",
	"plugins/metadata/zookeeper", "plugins/metadata/etcd", "plugins/bridge/nats", "plugins/objects/dir", "plugins/objects/s3"}

// asThirdParty are the packages that import nothing internal, so that another author could have written them.
var asThirdParty = []string{"plugins/metadata/etcd"}

// knows says which packages may import a module, beside tests. An entry ending in * is a beginning, one beginning with
// * an end.
var knows = map[string][]string{
	"github.com/KimMachineGun/automemlimit": {"server/internal/program/config"},
	"github.com/minio/minio-go":             {"plugins/objects/s3", "server/test/harness/s3server"},
	"github.com/go-jose/go-jose":            {"plugins/auth/oidc", "plugins/auth/oidc/oidctest"},
	"github.com/robfig/cron":                {"server/internal/log/schedule"},
	"github.com/spf13/viper":                {"server/internal/program/config"},
	"github.com/hashicorp/go-plugin":        {"plugins/host", "plugins/sdk", "plugins/internal/handshake"},
	"github.com/go-zookeeper":               {"plugins/metadata/zookeeper", "plugins/metadata/zookeeper/zookeepertest"},
	"github.com/nats-io/nats-server":        {"server/test/harness/natsd"},
	"github.com/nats-io/nats.go": {
		"clients/examples/queue", "plugins/bridge/nats", "server/internal/mirror",
		"server/test/harness/natsd", "server/test/harness/scenario", "server/test/harness/tokenclients",
	},
	"github.com/twmb/franz-go": {
		"clients/examples/queue", "server/internal/front/kafka", "server/internal/front/kafka/wire",
		"server/internal/mirror", "server/test/harness/kafkaconn", "server/test/harness/tokenclients",
	},
	"github.com/segmentio/kafka-go":         {},
	"github.com/nats-io/jsm.go":             {},
	"github.com/hanwen/go-fuse":             {},
	"github.com/coder/websocket":            {"server/internal/transport", "server/test/harness/scenario"},
	"github.com/go-rod/rod":                 {},
	"github.com/prometheus/client_golang":   {"server/internal/front/web/monitor"},
	"github.com/RoaringBitmap/roaring":      {"server/internal/log/removal"},
	"github.com/tidwall/gjson":              {"internal/payload/where"},
	"github.com/twmb/avro":                  {"internal/payload/schema"},
	"github.com/bufbuild/protocompile":      {"internal/payload/schema"},
	"github.com/santhosh-tekuri/jsonschema": {"internal/payload/schema"},
	"go.etcd.io/bbolt":                      {"plugins/metadata/embedded"},
	"github.com/libp2p/go-buffer-pool":      {"server/internal/front/text/outbox"},
	"github.com/hashicorp/yamux":            {"server/internal/quorum"},
	"go.etcd.io/etcd":                       {"plugins/metadata/etcd", "server/internal/quorum", "server/internal/quorum/etcdserver"},
	"go.uber.org/zap":                       {"plugins/metadata/etcd", "server/internal/quorum/etcdserver"},
	"google.golang.org/grpc": {
		"*rpc", "plugins/internal/rpcerror", "plugins/internal/fixture", "plugins/metadata/etcd",
		"server/internal/quorum", "plugins/host", "plugins/sdk", "protocol/pluginpb/*",
	},
	"google.golang.org/protobuf":           {"*rpc", "internal/payload/schema", "plugins/host", "plugins/sdk", "protocol/pluginpb/*"},
	module + "protocol/pluginpb":           {"*rpc"},
	module + "internal/system/vfs/faultfs": {"plugins/storage/storagetest"},
	module + "internal/system/vfs/crashfs": {"server/test/harness/sim", "server/test/harness/membroker"},
}

// impure are the packages that reach the world outside, which protocol must not.
var impure = []string{"os", "os/exec", "net", "net/http", "log", "log/slog", "syscall", "path/filepath"}

func TestImportsFollowLayers(t *testing.T) {
	judge(t, []string{ruleLayer, ruleRow, ruleModule, ruleService, rulePure}, imports(tree(t), layers))
}

func TestEveryRowHasAPackage(t *testing.T) {
	there := map[string]bool{}
	for _, s := range tree(t) {
		there[s.pkg] = true
	}
	for pkg := range layers {
		if !there[pkg] {
			t.Errorf("%s has a row and does not exist", pkg)
		}
	}
}

func imports(files []*source, layers map[string][]string) []finding {
	var found []finding
	report := func(rule, place, format string, args ...any) {
		found = append(found, finding{rule: rule, place: place, what: fmt.Sprintf(format, args...)})
	}
	missing := map[string]bool{}
	for _, s := range files {
		row, ok := rowOf(s.pkg, layers)
		if !ok && !s.test && !missing[s.pkg] {
			missing[s.pkg] = true
			report(ruleRow, s.pkg, "it has none")
		}
		for _, spec := range s.ast.Imports {
			name, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				report(ruleLayer, s.path, "%s cannot be read", spec.Path.Value)
				continue
			}
			ours, isOurs := strings.CutPrefix(name, module)
			switch {
			case isOurs && s.test:
				if !testMay(s.pkg, ours) {
					report(ruleLayer, s.path, "its test imports %s", ours)
				}
			case isOurs && slices.Contains(asThirdParty, s.pkg) && slices.Contains(strings.Split(ours, "/"), "internal"):
				report(ruleLayer, s.path, "it imports %s, which other authors cannot", ours)
			case isOurs && bypassesService(s.pkg, ours):
				report(ruleService, s.path, "it imports %s", ours)
			case isOurs && ok && !rowAllows(row, s.pkg, ours):
				report(ruleLayer, s.path, "it imports %s", ours)
			case isOurs && !slices.Contains(composers, s.pkg) && !s.test && slices.Contains(implementations, ours):
				report(ruleLayer, s.path, "it imports the implementation %s", ours)
			}
			if !s.test && !mayKnow(s.pkg, name) {
				report(ruleModule, s.path, "it imports %s", name)
			}
			if !s.test && !s.generated && below(s.pkg, "protocol") && slices.Contains(impure, name) {
				report(rulePure, s.path, "it imports %s", name)
			}
		}
	}
	return found
}

// testMay holds for tests: the sides stay apart, but within a side a test may take what it needs.
func testMay(pkg, imported string) bool {
	switch {
	case below(imported, "internal"):
		return true
	case below(pkg, "protocol"):
		return below(imported, "protocol")
	case below(pkg, "clients"):
		return below(imported, "clients") || below(imported, "protocol")
	case pkg == "plugins/bridge/nats" && imported == "clients/go": // the bridge is itself a client
		return true
	case below(pkg, "plugins"):
		return !below(imported, "server") && !below(imported, "clients")
	}
	return true
}

func mayKnow(pkg, name string) bool {
	for mod, who := range knows {
		if !below(name, mod) || below(module+pkg, mod) {
			continue
		}
		if !slices.ContainsFunc(who, func(w string) bool {
			if end, ok := strings.CutPrefix(w, "*"); ok {
				return strings.HasSuffix(pkg, end)
			}
			if beginning, ok := strings.CutSuffix(w, "/*"); ok {
				return below(pkg, beginning)
			}
			return pkg == w
		}) {
			return false
		}
	}
	return true
}

// below reports whether a path is dir or lies in it.
func below(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

func belowAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return below(name, dir) })
}
