package text

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/command"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// handleAdmin handles the verbs that show or change topics, groups, users, brokers, plugins and bridges. Those about
// topics, groups and users first wait until this connection's earlier requests have their outcome.
func (c *conn) handleAdmin(cmd *line.Command) {
	if cmd.Verb != line.Cluster && cmd.Verb != line.Plugin && cmd.Verb != line.Bridge && !c.box.WaitAnswered(c.stop) {
		return
	}
	r, err := command.ParseAdmin(cmd)
	var result any
	if err == nil {
		result, err = c.srv.administer(c.ctx, caller{c.client, c.pub.message.NowMS, c.nc.LocalAddr().String()}, r)
		audit(c.client, cmd, r, err)
	}
	c.reply(cmd, result, err)
}

// caller is the sender of an administrative request.
type caller struct {
	client *service.Client
	nowMS  int64  // time of the request
	local  string // HOST:PORT at which it reaches the port for clients
}

// administer carries out a request of command.ParseAdmin. For the result, see reply.
func (s *Server) administer(ctx context.Context, by caller, r any) (any, *errcode.Error) {
	client, now := by.client, by.nowMS
	switch r := r.(type) {
	case request.CreateTopic:
		return r.Name, client.CreateTopic(ctx, r, nil)
	case request.ListTopics:
		return client.Topics(), nil
	case request.TopicInfo:
		return client.Topic(r.Name)
	case request.AlterTopic:
		return r.Name, client.AlterTopic(ctx, r, nil)
	case request.TrimTopic:
		start, err := client.TrimTopic(ctx, &r.To, now)
		return string(address.AppendAddress(nil, string(r.To.Topic), r.To.Partition, start)), err
	case request.CompactTopic:
		return r.Name, client.CompactTopic(ctx, r.Name)
	case request.DeleteTopic:
		return r.Name, client.DeleteTopic(ctx, r.Name)
	case request.Metadata:
		host, port := s.reached(by.local)
		return client.Metadata(host, port, r.Topics), nil
	case request.Offsets:
		return client.Offsets(ctx, &r.At, now)

	case request.CreateGroup:
		return r.Name, client.CreateGroup(ctx, r)
	case request.ListGroups:
		return client.Groups(ctx)
	case request.GroupInfo:
		return client.Group(ctx, r.Name)
	case request.GroupLag:
		return client.Lag(ctx, r.Name)
	case request.Committed:
		return client.Committed(ctx, r)
	case request.AlterGroup:
		return r.Name, client.AlterGroup(ctx, r)
	case request.Seek:
		return client.Seek(ctx, r, now)
	case request.Redrive:
		return client.Redrive(ctx, r)
	case request.DeleteGroup:
		return r.Name, client.DeleteGroup(ctx, r)
	case request.DeletePositions:
		return r.Name, client.DeletePositions(ctx, r)
	case request.RestoreGroups:
		return client.RestoreGroups(ctx)

	case request.PutUser:
		return client.PutUser(ctx, r)
	case request.ListUsers:
		return client.Users()
	case request.UserInfo:
		return client.UserInfo(r.Name)
	case request.DeleteUser:
		return r.Name, client.DeleteUser(ctx, r.Name)
	case request.ChangeRules:
		return r.User, client.ChangeRules(ctx, r)
	case request.ListRules:
		return client.Rules(r.User)
	case request.TestRule:
		return client.TestRule(r)

	case request.ClusterInfo:
		host, port := s.reached(by.local)
		return client.ClusterInfo(ctx, host, port)
	case request.ListClients:
		return client.Connections(ctx)
	case request.Elect:
		return client.Elect(ctx, r)
	case request.Confirm:
		return client.Confirm(ctx)
	case request.Move:
		return client.Move(ctx, r)
	case request.RestartCheck:
		return client.RestartCheck(ctx, r)
	case request.ListPlugins:
		return client.Plugins(ctx, r)
	case request.PluginInfo:
		return client.Plugin(ctx, r)
	case request.ReloadPlugin:
		return r.String(), client.ReloadPlugin(ctx, r)
	case request.FlowState:
		return client.FlowState(ctx, r)
	case request.StoreFlow:
		return client.StoreFlow(ctx, r)
	case request.RestoredTopics:
		return client.RestoredTopics(r.Name)
	case request.ListBridges:
		return client.Bridges(ctx)
	case request.BridgeInfo:
		return client.Bridge(ctx, r.Name)
	}
	panic(fmt.Sprintf("request %T has no handler", r))
}

// onlyShows reports whether a request of command.ParseAdmin never changes anything.
func onlyShows(r any) bool {
	switch r.(type) {
	case request.ListTopics, request.TopicInfo, request.Metadata, request.Offsets, request.ListGroups, request.GroupInfo, request.GroupLag, request.Committed,
		request.ClusterInfo, request.ListClients, request.RestartCheck, request.ListPlugins, request.PluginInfo, request.ListBridges, request.BridgeInfo,
		request.ListUsers, request.UserInfo, request.ListRules, request.TestRule, request.FlowState, request.RestoredTopics:
		return true
	}
	return false
}

// audit records a request that changes something. Passwords are left out.
func audit(client *service.Client, cmd *line.Command, r any, err *errcode.Error) {
	if onlyShows(r) {
		return
	}
	text := cmd.Verb.String()
	for _, arg := range cmd.Args {
		if bytes.HasPrefix(arg, []byte("password=")) && len(arg) > len("password=") {
			arg = []byte("password=(hidden)")
		}
		text += " " + string(arg)
	}
	if !strings.EqualFold(text, "CLUSTER MOVES") {
		client.Audit(text, cmp.Or(err, &errcode.Error{}).Code)
	}
}

// handleHelp answers HELP and HELP <verb>.
func (c *conn) handleHelp(cmd *line.Command) {
	text, err := command.Help(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, []byte(text)) })
}
