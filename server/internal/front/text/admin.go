package conn

import (
	"encoding/json"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
)

// handleTopic handles TOPIC CREATE, LIST, INFO, ALTER, TRIM and DELETE. It first waits until this connection's earlier
// requests have their outcome.
func (c *conn) handleTopic(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	verb, args := subcommand(cmd)
	var detail string
	var data any
	var err *errcode.Error
	switch verb {
	case "CREATE":
		detail, err = c.createTopic(args)
	case "LIST":
		if err = admin.CountArgs("TOPIC LIST", args, ""); err == nil {
			data = c.srv.admin.Topics()
		}
	case "INFO":
		if err = admin.CountArgs("TOPIC INFO", args, "<name>"); err == nil {
			data, err = c.srv.admin.Topic(args[0])
		}
	case "DELETE":
		if err = admin.CountArgs("TOPIC DELETE", args, "<name>"); err == nil {
			detail, err = args[0], c.srv.admin.DeleteTopic(c.ctx, args[0])
		}
	case "ALTER":
		detail, err = c.alterTopic(args)
	case "TRIM":
		detail, err = c.trimTopic(args)
	default:
		err = errcode.New(errcode.BadArgs, fmt.Sprintf("TOPIC %q is not known", verb), "use "+line.Topic.Usage())
	}
	c.reply(cmd, detail, data, err)
}

// subcommand returns the first argument in upper case, and the other arguments unchanged.
func subcommand(cmd *line.Command) (verb string, args []string) {
	for i, arg := range cmd.Args {
		if i == 0 {
			verb = strings.ToUpper(string(clip(arg)))
		} else {
			args = append(args, string(arg))
		}
	}
	return verb, args
}

func (c *conn) createTopic(args []string) (name string, _ *errcode.Error) {
	if len(args) == 0 {
		return "", errcode.New(errcode.BadArgs, "TOPIC CREATE names no topic", "use TOPIC CREATE <name> [partitions=N]")
	}
	return args[0], c.srv.admin.CreateTopic(c.ctx, args[0], args[1:])
}

func (c *conn) alterTopic(args []string) (name string, _ *errcode.Error) {
	if len(args) < 2 {
		return "", errcode.New(errcode.BadArgs, fmt.Sprintf("TOPIC ALTER has %d arguments", len(args)), "use TOPIC ALTER <name> key=value…")
	}
	return args[0], c.srv.admin.AlterTopic(c.ctx, args[0], args[1:])
}

// trimTopic deletes the records of a partition before a position. It returns the address at which the partition starts
// now.
func (c *conn) trimTopic(args []string) (start string, _ *errcode.Error) {
	const usage = "<topic>/<partition>@<position>"
	if err := admin.CountArgs("TOPIC TRIM", args, usage); err != nil {
		return "", err
	}
	addr, err := admin.ParseRead([]byte(args[0]))
	switch {
	case err != nil:
		return "", err
	case addr.Partition == partition.None || addr.Position.Kind == address.None:
		return "", errcode.New(errcode.BadAddress, "TOPIC TRIM names no partition or no position", "use TOPIC TRIM "+usage)
	}
	off, err := c.srv.admin.TrimTopic(c.ctx, &addr, c.pub.now)
	if err != nil {
		return "", err
	}
	return string(address.AppendAddress(nil, string(addr.Topic), addr.Partition, off)), nil
}

// handleMetadata lists the brokers and partitions of all topics or of the named ones.
func (c *conn) handleMetadata(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	names := make([]string, len(cmd.Args))
	for i, name := range cmd.Args {
		names[i] = string(name)
	}
	host, port := c.reached()
	c.reply(cmd, "", c.srv.admin.Metadata(host, port, names), nil)
}

// handleCluster handles CLUSTER INFO, ELECT and CONFIRM.
func (c *conn) handleCluster(cmd *line.Command) {
	verb, args := subcommand(cmd)
	if verb == "ELECT" {
		election, err := c.srv.admin.Elect(c.ctx, args)
		c.reply(cmd, "", election, err)
		return
	}
	if verb == "CONFIRM" {
		confirmation, err := c.srv.admin.Confirm(c.ctx, args)
		c.reply(cmd, "", confirmation, err)
		return
	}
	err := admin.CountArgs("CLUSTER INFO", args, "")
	if verb != "INFO" {
		err = errcode.New(errcode.BadArgs, fmt.Sprintf("CLUSTER %q is not known", verb), "use "+line.Cluster.Usage())
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	host, port := c.reached()
	c.reply(cmd, "", c.srv.admin.ClusterInfo(c.ctx, host, port), nil)
}

// reached returns the address to report to clients: the advertised one, or else the address that this client connected
// to.
func (c *conn) reached() (host string, port int) {
	at := c.srv.opt.Identity.Advertise
	if at == "" {
		at = c.nc.LocalAddr().String()
	}
	host, text, _ := net.SplitHostPort(at) // cannot fail: the address is that of a listener, or was checked with the configuration
	port, _ = strconv.Atoi(text)
	return host, port
}

// handleOffsets returns the offsets for a position or a time. It sends no records.
func (c *conn) handleOffsets(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	if len(cmd.Args) != 1 {
		c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("OFFSETS has %d arguments", len(cmd.Args)), "use "+line.Offsets.Usage()))
		return
	}
	addr, err := admin.ParseRead(cmd.Args[0])
	if err != nil {
		c.fail(cmd, err)
		return
	}
	offsets, err := c.srv.admin.Offsets(c.ctx, &addr, c.pub.now)
	c.reply(cmd, "", offsets, err)
}

// handlePlugin handles PLUGIN LIST, INFO and RELOAD.
func (c *conn) handlePlugin(cmd *line.Command) {
	verb, args := subcommand(cmd)
	var kind, name, detail string
	var data any
	var err *errcode.Error
	switch verb {
	case "LIST":
		if err = admin.CountArgs("PLUGIN LIST", args, ""); err == nil {
			data = c.srv.admin.Plugins()
		}
	case "INFO":
		if kind, name, err = parsePlugin(verb, args); err == nil {
			data, err = c.srv.admin.Plugin(kind, name)
		}
	case "RELOAD":
		if kind, name, err = parsePlugin(verb, args); err == nil {
			detail, err = kind+"/"+name, c.srv.admin.ReloadPlugin(c.ctx, kind, name)
		}
	default:
		err = errcode.New(errcode.BadArgs, fmt.Sprintf("PLUGIN %q is not known", verb), "use "+line.Plugin.Usage())
	}
	c.reply(cmd, detail, data, err)
}

// handleBridge handles BRIDGE LIST and INFO.
func (c *conn) handleBridge(cmd *line.Command) {
	verb, args := subcommand(cmd)
	var data any
	var err *errcode.Error
	switch verb {
	case "LIST":
		if err = admin.CountArgs("BRIDGE LIST", args, ""); err == nil {
			data = c.srv.admin.Bridges(c.ctx)
		}
	case "INFO":
		if err = admin.CountArgs("BRIDGE INFO", args, "<name>"); err == nil {
			data, err = c.srv.admin.Bridge(c.ctx, args[0])
		}
	default:
		err = errcode.New(errcode.BadArgs, fmt.Sprintf("BRIDGE %q is not known", verb), "use "+line.Bridge.Usage())
	}
	c.reply(cmd, "", data, err)
}

// parsePlugin parses <kind>/<name>.
func parsePlugin(verb string, args []string) (kind, name string, _ *errcode.Error) {
	if len(args) == 1 {
		if kind, name, ok := strings.Cut(args[0], "/"); ok && kind != "" && name != "" {
			return strings.ToLower(kind), name, nil
		}
	}
	return "", "", errcode.New(errcode.BadArgs, fmt.Sprintf("PLUGIN %s names no plugin", verb), fmt.Sprintf("use PLUGIN %s <kind>/<name>, as in PLUGIN %s partitioner/murmur2", verb, verb))
}

// handleHelp answers HELP and HELP <verb>.
func (c *conn) handleHelp(cmd *line.Command) {
	if len(cmd.Args) > 1 {
		c.fail(cmd, errcode.New(errcode.BadArgs, "HELP takes one verb", "use "+line.Help.Usage()))
		return
	}
	var verb []byte
	if len(cmd.Args) == 1 {
		verb = cmd.Args[0]
	}
	text, err := admin.Help(verb)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, []byte(text)) })
}

// reply answers a command with err, with data as JSON, or with +OK and detail.
func (c *conn) reply(cmd *line.Command, detail string, data any, err *errcode.Error) {
	var text []byte
	if err == nil && data != nil {
		var fault error
		if text, fault = json.Marshal(data); fault != nil {
			err = errcode.Wrap(errcode.NotSupported, fault, "the answer cannot be written as JSON", "report this")
		}
	}
	switch {
	case err != nil:
		c.fail(cmd, err)
	case text != nil:
		c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, text) })
	default:
		c.box.Answer(func(dst []byte) []byte { return line.AppendOK(dst, detail) })
	}
}
