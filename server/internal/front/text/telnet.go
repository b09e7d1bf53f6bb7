package text

import (
	"bytes"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// After a command such as IAC IP for Ctrl-C, telnet sends IAC DO TIMING-MARK, and shows nothing until it has an answer.
// Some bytes of UTF-8 cause the same, and are lost.
const (
	telnetIAC    = 0xff
	telnetDoMark = "\xff\xfd\x06"
	telnetNoMark = "\xff\xfc\x06"
)

var errTelnet = errcode.New(errcode.NotSupported,
	"telnet has sent an interrupt, after Ctrl-C or for a character that it cannot send", "connect again, or use nc")

// isInterrupted reports whether telnet has sent an interrupt in the command that was parsed, or else at the end of an
// incomplete line. Payloads with a size may contain any bytes, and are not searched.
func (c *conn) isInterrupted(cmd *line.Command, parsed bool) bool {
	switch {
	case c.keepalive.kind.Load() != kindUnknown:
		return false
	case !parsed:
		rest := c.parser.Unread()
		return hasInterrupt(rest[max(len(rest)-2-len(telnetDoMark), 0):]) && c.parser.OpenLine()
	case cmd.Verb == line.Send:
		return hasInterrupt(cmd.Payload)
	}
	return cmd.Verb == line.Unknown && hasInterrupt(cmd.Word)
}

func hasInterrupt(text []byte) bool {
	at := bytes.Index(text, []byte(telnetDoMark))
	return at >= 2 && text[at-2] == telnetIAC
}
