package command

import (
	"bytes"
	"cmp"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// ParseAdmin parses TOPIC, METADATA, OFFSETS, GROUP, COMMITTED, TXN, SCHEDULE, BUCKET, TIER, USER, ACL, CLUSTER, PLUGIN and BRIDGE.
func ParseAdmin(cmd *line.Command) (request.Admin, *errcode.Error) {
	args := make([]string, len(cmd.Args))
	for i, arg := range cmd.Args {
		args[i] = string(arg)
	}
	switch cmd.Verb {
	case line.Topic:
		if cmd.Payload == nil {
			break
		}
		if err := json.Unmarshal(cmd.Payload, &args); err != nil {
			return nil, errcode.New(errcode.BadJSON, "the payload of TOPIC is not an array of strings", `send the words, as in ["ALTER","visits","key=value"]`)
		}
	case line.Metadata:
		return request.Metadata{Topics: args}, nil
	case line.Offsets:
		if err := Count(cmd, 1, 1); err != nil {
			return nil, err
		}
		at, err := request.ReadAddress(cmd.Args[0], false)
		return request.Offsets{At: at}, err
	case line.Committed:
		args = append(args, "", "")
		return request.Committed{Name: request.GroupName(args[0], false), Topic: args[1]}, Count(cmd, 1, 2)
	}
	c := subcommand{verb: cmd.Verb}
	if len(args) > 0 {
		c.word = strings.ToUpper(errcode.Clip(args[0]))
		c.args = args[1:]
	}
	switch cmd.Verb {
	case line.Topic:
		return c.parseTopic()
	case line.Group:
		return c.parseGroup()
	case line.Txn:
		return c.parseTxn()
	case line.Schedule:
		return c.parseSchedule()
	case line.Mirror:
		return c.parseMirror()
	case line.Tier:
		return c.parseTier()
	case line.Bucket:
		return c.parseBucket()
	case line.User:
		return c.parseUser()
	case line.ACL:
		return c.parseACL()
	}
	return c.parseServer()
}

// subcommand is a command whose second word names the request, such as TOPIC LIST.
type subcommand struct {
	verb line.Verb
	word string // in upper case
	args []string
}

func (c subcommand) String() string { return c.verb.String() + " " + c.word }

func (c subcommand) unknown() *errcode.Error {
	return badArgs(c.verb, "%s %.64q is not known", c.verb, c.word)
}

// miscounted returns the error for a wrong number of arguments.
func (c subcommand) miscounted(usage string) *errcode.Error {
	return errcode.New(errcode.BadArgs, fmt.Sprintf("%s has %d arguments", c, len(c.args)), "use "+c.String()+" "+usage)
}

// noArgs refuses any argument.
func (c subcommand) noArgs() *errcode.Error {
	if len(c.args) > 0 {
		return errcode.New(errcode.BadArgs, c.String()+" takes no arguments", "use "+c.String())
	}
	return nil
}

// name returns the only argument.
func (c subcommand) name() (string, *errcode.Error) {
	if len(c.args) != 1 {
		return "", c.miscounted("<name>")
	}
	return c.args[0], nil
}

// parseServer parses CLUSTER, PLUGIN and BRIDGE.
func (c subcommand) parseServer() (request.Admin, *errcode.Error) {
	switch c.String() {
	case "CLUSTER INFO":
		return request.ClusterInfo{}, c.noArgs()
	case "CLUSTER CLIENTS":
		return request.ListClients{}, c.noArgs()
	case "CLUSTER PROVIDERS":
		return request.CheckProviders{}, c.noArgs()
	case "CLUSTER SCHEMAS":
		return request.CheckSchemas{}, c.noArgs()
	case "CLUSTER ELECT":
		e, err := address.ParseElection(c.args)
		return request.Elect{Election: e}, err
	case "CLUSTER CONFIRM":
		return request.Confirm{}, c.noArgs()
	case "CLUSTER MOVES", "CLUSTER CANCEL", "CLUSTER REBALANCE", "CLUSTER DRAIN", "CLUSTER UNDRAIN", "CLUSTER MOVE", "CLUSTER REMOVE", "CLUSTER RESTART-CHECK":
		return c.parseMove()
	case "PLUGIN LIST":
		broker, err := c.cutBroker()
		return request.ListPlugins{Broker: broker}, cmp.Or(err, c.noArgs())
	case "PLUGIN INFO":
		return c.plugin()
	case "PLUGIN RELOAD":
		return c.reloadPlugin()
	case "BRIDGE LIST":
		return request.ListBridges{}, c.noArgs()
	case "BRIDGE STATE":
		return c.parseFlowState()
	case "BRIDGE STORE":
		return c.parseStoreFlow()
	case "BRIDGE RESTORED":
		name, err := c.name()
		return request.RestoredTopics{Name: name}, err
	case "BRIDGE INFO":
		name, err := c.name()
		return request.BridgeInfo{Name: name}, err
	}
	return nil, c.unknown()
}

// plugin parses <kind>/<name> [broker=<id>].
func (c subcommand) plugin() (request.PluginInfo, *errcode.Error) {
	broker, err := c.cutBroker()
	if len(c.args) == 1 {
		if kind, name, ok := strings.Cut(c.args[0], "/"); ok && kind != "" && name != "" {
			return request.PluginInfo{Plugin: request.Plugin{Kind: strings.ToLower(kind), Name: name}, Broker: broker}, err
		}
	}
	return request.PluginInfo{}, errcode.New(errcode.BadArgs, c.String()+" names no plugin",
		fmt.Sprintf("use %s <kind>/<name>, as in %s partitioner/murmur2", c, c))
}

// reloadPlugin parses <kind>/<name> [broker=<id>] [accept_reorder=true].
func (c subcommand) reloadPlugin() (request.ReloadPlugin, *errcode.Error) {
	accepts := slices.Contains(c.args, "accept_reorder=true")
	c.args = slices.DeleteFunc(c.args, func(arg string) bool { return arg == "accept_reorder=true" || arg == "accept_reorder=false" })
	if slices.ContainsFunc(c.args, func(arg string) bool { return strings.HasPrefix(arg, "accept_reorder") }) {
		return request.ReloadPlugin{}, errcode.New(errcode.BadSetting, "accept_reorder needs the value true or false", "write accept_reorder=true")
	}
	p, err := c.plugin()
	if err == nil && accepts && p.Kind != "partitioner" {
		err = errcode.New(errcode.BadArgs, "accept_reorder applies only to partitioners", "leave it out")
	}
	return request.ReloadPlugin{Plugin: p.Plugin, Broker: p.Broker, AcceptReorder: accepts}, err
}

// cutBroker removes an argument broker=<id>. Without one it returns AnyBroker.
func (c *subcommand) cutBroker() (int32, *errcode.Error) {
	at := slices.IndexFunc(c.args, func(arg string) bool { return strings.HasPrefix(arg, "broker=") })
	if at < 0 {
		return request.AnyBroker, nil
	}
	text := strings.TrimPrefix(c.args[at], "broker=")
	c.args = slices.Delete(c.args, at, at+1)
	return request.ParseBroker(text)
}

// Redacted returns the text of a command without its passwords.
func Redacted(cmd *line.Command) string {
	words := []string{cmd.Verb.String()}
	for _, arg := range cmd.Args {
		password, isPassword := bytes.CutPrefix(arg, []byte("password="))
		if isPassword && len(password) > 0 {
			arg = []byte("password=(hidden)")
		}
		words = append(words, string(arg))
	}
	return strings.Join(words, " ")
}
