package text

import (
	"cmp"
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
)

// fail answers a command that was refused. An open transaction fails with it, unless it is the renewal of a login.
func (c *conn) fail(cmd *line.Command, e *errcode.Error) {
	if cmd.Verb != line.Auth {
		c.failTransaction(e)
	}
	c.box.Answer(func(dst []byte) []byte { return command.AppendRefusal(dst, &c.opt, cmd, e) })
}

// withHint returns e with another hint, unless that is empty.
func withHint(e *errcode.Error, hint string) *errcode.Error {
	return errcode.Wrap(e.Code, e.Err, e.What, cmp.Or(hint, e.Hint))
}

// ok answers a verb of NATS that succeeded. Without verbose there is no answer.
func (c *conn) ok() {
	if c.opt.Verbose {
		c.box.Answer(func(dst []byte) []byte { return line.AppendOK(dst, "") })
	}
}

// reply answers a command with err, or else with its result: a string follows +OK, and other types are sent as JSON.
func (c *conn) reply(cmd *line.Command, result any, err *errcode.Error) {
	if err != nil {
		c.fail(cmd, err)
	} else if detail, ok := result.(string); ok {
		c.box.Answer(func(dst []byte) []byte { return line.AppendOK(dst, detail) })
	} else if text, fault := json.Marshal(result); fault == nil {
		c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, text) })
	} else {
		c.fail(cmd, errcode.Wrap(errcode.NotSupported, fault, "the answer cannot be written as JSON", "report this"))
	}
}

// reportFor returns which outcomes of this publish are reported to the client, and in which form.
func (c *conn) reportFor(cmd *line.Command) outbox.Report {
	switch {
	case c.opt.Verbose && c.opt.Literal && cmd.Verb != line.Send:
		return outbox.ReportAllPlain
	case c.opt.Verbose && c.opt.Library && cmd.Verb != line.Send:
		return outbox.ReportAllNATS
	case cmd.Verb == line.Send || c.opt.Verbose:
		return outbox.ReportAll
	case len(c.pub.ackTo) > 0:
		return outbox.ReportNone
	case c.opt.Library:
		return outbox.ReportErrorsNATS
	}
	return outbox.ReportErrors
}
