// Package api is the HTTP API below /v1. A route translates its request for service.Client.Administer, or calls
// package records, so it has no rules of its own. openapi.yaml describes the routes, and docs/reference/http-api.md explains them.
package api

import (
	_ "embed"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

//go:embed openapi.yaml
var description []byte

// route is one operation.
type route struct {
	method, path string
	params       string // names of its query parameters, joined by blanks
	hasBody      bool
	serve        func(*call) *errcode.Error // returns an error only if it has written nothing
}

var routes = []route{
	{"GET", "/v1/openapi.yaml", "", false, describe},

	{"POST", "/v1/topics/{topic}/records", "key partition id header lines records", true, publish},
	{"GET", "/v1/topics/{topic}/records", "from partition limit key text where decode follow", false, read},

	{"GET", "/v1/topics", "", false, always(request.ListTopics{})},
	{"POST", "/v1/topics", "", true, createTopic},
	{"GET", "/v1/topics/{topic}", "", false, topicInfo},
	{"PATCH", "/v1/topics/{topic}", "", true, alterTopic},
	{"DELETE", "/v1/topics/{topic}", "", false, deleteTopic},
	{"GET", "/v1/topics/{topic}/offsets", "partition at", false, offsets},
	{"GET", "/v1/topics/{topic}/groups", "", false, topicGroups},
	{"GET", "/v1/topics/{topic}/schedules", "from", false, listSchedules},
	{"DELETE", "/v1/topics/{topic}/schedules/{subject}", "", false, cancelSchedule},
	{"POST", "/v1/topics/{topic}/trim", "partition before", false, trim},
	{"POST", "/v1/topics/{topic}/compact", "", false, compactTopic},

	{"GET", "/v1/groups", "", false, always(request.ListGroups{})},
	{"POST", "/v1/groups", "", true, createGroup},
	{"GET", "/v1/groups/{group}", "", false, groupInfo},
	{"PATCH", "/v1/groups/{group}", "", true, alterGroup},
	{"DELETE", "/v1/groups/{group}", "force", false, deleteGroup},
	{"GET", "/v1/groups/{group}/lag", "", false, groupLag},
	{"POST", "/v1/groups/{group}/seek", "dry_run force repeat expect", true, seek},
	{"POST", "/v1/groups/{group}/redrive", "dry_run expect", false, redrive},

	{"GET", "/v1/transactions", "all", false, listTransactions},
	{"GET", "/v1/transactions/{id}", "serial", false, transactionInfo},
	{"POST", "/v1/transactions/{id}/abort", "serial", false, abortTransaction},

	{"GET", "/v1/buckets", "", false, always(request.ListBuckets{})},
	{"GET", "/v1/buckets/{bucket}/keys", "prefix after limit", false, listKeys},
	{"GET", "/v1/buckets/{bucket}/keys/{key}", "revision", false, getKey},
	{"PUT", "/v1/buckets/{bucket}/keys/{key}", "revision", true, putKey},
	{"DELETE", "/v1/buckets/{bucket}/keys/{key}", "revision", false, deleteKey},
	{"GET", "/v1/buckets/{bucket}/keys/{key}/history", "", false, keyHistory},
	{"GET", "/v1/buckets/{bucket}/files", "prefix after limit", false, listFiles},
	{"GET", "/v1/buckets/{bucket}/files/{file}", "", false, getFile},

	{"GET", "/v1/tier", "", false, always(request.ListTiered{})},
	{"POST", "/v1/tier/{source}/attach", "as", false, attach(false)},
	{"POST", "/v1/tier/{source}/takeover", "as force discard_local dry_run", false, attach(true)},
	{"POST", "/v1/tier/{source}/release", "", false, releaseTopic},

	{"GET", "/v1/mirrors", "", false, always(request.ListMirrors{})},
	{"GET", "/v1/mirrors/{mirror}", "", false, mirrorInfo},
	{"POST", "/v1/mirrors/{mirror}/promote", "topics force waited_ms", false, promoteMirror},

	{"GET", "/v1/users", "", false, listUsers},
	{"POST", "/v1/users", "", true, addUser},
	{"GET", "/v1/users/{user}", "", false, userInfo},
	{"PATCH", "/v1/users/{user}", "", true, alterUser},
	{"DELETE", "/v1/users/{user}", "", false, deleteUser},
	{"GET", "/v1/users/{user}/rules", "", false, listRules},
	{"POST", "/v1/users/{user}/rules", "", true, addRule},
	{"DELETE", "/v1/users/{user}/rules", "action resource deny", false, deleteRule},

	{"GET", "/v1/cluster", "", false, always(request.ClusterInfo{})},
	{"GET", "/v1/cluster/moves", "", false, move(request.ListMoves)},
	{"DELETE", "/v1/cluster/moves", "dry_run", false, move(request.CancelMoves)},
	{"POST", "/v1/cluster/rebalance", "dry_run", false, move(request.Rebalance)},
	{"POST", "/v1/cluster/brokers/{broker}/drain", "dry_run fewer_racks", false, move(request.Drain)},
	{"POST", "/v1/cluster/brokers/{broker}/undrain", "dry_run", false, move(request.Undrain)},
	{"GET", "/v1/cluster/plugins", "broker", false, plugins},
	{"GET", "/v1/cluster/bridges", "", false, always(request.ListBridges{})},
	{"GET", "/v1/cluster/connections", "", false, always(request.ListClients{})},
}

// New returns the handler for all paths below /v1.
func New(g *web.Gate) http.Handler {
	byPath := make(map[string]map[string]route)
	for _, rt := range routes {
		if byPath[rt.path] == nil {
			byPath[rt.path] = make(map[string]route)
		}
		byPath[rt.path][rt.method] = rt
	}
	mux := http.NewServeMux()
	mux.Handle("/", g.Guard(unknownRoute, web.Fail))
	for path, byMethod := range byPath {
		mux.Handle(path, g.Guard(func(w http.ResponseWriter, r *http.Request, client *service.Client) {
			c := &call{w: w, r: r, gate: g, client: client}
			if err := c.dispatch(byMethod); err != nil {
				web.Fail(w, r, withHTTPHint(err))
			}
		}, web.Fail))
	}
	return mux
}

func unknownRoute(w http.ResponseWriter, r *http.Request, _ *service.Client) {
	web.Fail(w, r, errcode.New(errcode.UnknownRoute, fmt.Sprintf("the API has no path %q", errcode.Clip(r.URL.Path)),
		"paths begin with /v1/topics, /v1/groups, /v1/transactions, /v1/buckets, /v1/tier, /v1/mirrors, "+
			"/v1/users or /v1/cluster, and a / in a name is %2F; GET /v1/openapi.yaml describes them"))
}

func (c *call) dispatch(byMethod map[string]route) *errcode.Error {
	rt, ok := byMethod[c.r.Method]
	if !ok {
		allowed := strings.Join(slices.Sorted(maps.Keys(byMethod)), ", ")
		c.w.Header().Set("Allow", allowed)
		return errcode.New(errcode.BadMethod, fmt.Sprintf("this path has no method %s", errcode.Clip(c.r.Method)), "use "+allowed)
	}
	if err := c.checkInput(rt); err != nil {
		return err
	}
	return rt.serve(c)
}

// paths replaces the commands that the service's hints name.
var paths = strings.NewReplacer(
	"TOPIC CREATE", "POST /v1/topics", "TOPIC LIST", "GET /v1/topics", "TOPIC INFO", "GET /v1/topics/NAME", "TOPIC ALTER", "PATCH /v1/topics/NAME",
	"GROUP CREATE", "POST /v1/groups", "GROUP LIST", "GET /v1/groups", "GROUP INFO", "GET /v1/groups/NAME", "GROUP ALTER", "PATCH /v1/groups/NAME",
	"CLUSTER INFO", "GET /v1/cluster", "CLUSTER MOVES", "GET /v1/cluster/moves", "BUCKET LIST", "GET /v1/buckets",
	"USER LIST", "GET /v1/users", "USER ADD", "POST /v1/users", "USER ALTER", "PATCH /v1/users/NAME",
)

var createWithPartitions = regexp.MustCompile(`TOPIC CREATE (\S+) partitions=N`)

func withHTTPHint(err *errcode.Error) *errcode.Error {
	hint := createWithPartitions.ReplaceAllString(err.Hint, `TOPIC CREATE and {"name":"$1","settings":{"partitions":N}}`)
	return errcode.New(err.Code, err.What, paths.Replace(hint))
}

func describe(c *call) *errcode.Error {
	c.w.Header().Set("Content-Type", "application/yaml")
	_, _ = c.w.Write(description) // fails only if the client has gone
	return nil
}
