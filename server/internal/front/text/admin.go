package text

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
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
	if err != nil {
		c.fail(cmd, err)
		return
	}
	call := service.Call{Request: r, Text: command.Redacted(cmd), Forwarder: sessionForwarder{c, cmd}, IsForwarded: c.opt.Relay}
	if cmd.Payload != nil { // the line has only a size, so the service spells and checks the request
		call.Text = ""
	}
	result, err := c.client.Administer(c.ctx, call)
	switch result := result.(type) {
	case answeredByRelay:
	case address.Address:
		c.reply(cmd, result.String(), err)
	case answer.DeletedUser:
		c.reply(cmd, describeDeletion(result), err)
	default:
		c.reply(cmd, result, err)
	}
}

// deletionBytesMax keeps the answer to USER DELETE within the line limits of clients.
const deletionBytesMax = 3000

// describeDeletion returns the name of a deleted user, and a word for each thing that the user has owned.
func describeDeletion(d answer.DeletedUser) string {
	text := d.Name
	for i, w := range d.Owned {
		if len(text) > deletionBytesMax {
			text += fmt.Sprintf(" more=%d", len(d.Owned)-i)
			break
		}
		text += " " + w.Kind + "=" + w.Name
	}
	if len(d.Unchecked) > 0 {
		text += fmt.Sprintf(" unchecked=%d", len(d.Unchecked))
	}
	return text
}

// handleHelp answers HELP [name].
func (c *conn) handleHelp(cmd *line.Command) {
	text, err := command.Help(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, []byte(text)) })
}
