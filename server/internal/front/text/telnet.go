package text

import (
	"bytes"
	"errors"
	"os"
	"time"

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

// payloadWait is how long the server waits for a payload that must not come. An empty buffer alone proves nothing, because
// the payload may be in a later packet or TLS record, or the last read may have filled the buffer.
const payloadWait = 500 * time.Millisecond

// skipTypedPublish reports whether the connection continues after the parser's error fatal, because a person has typed a
// line such as "pub orders hello". It then makes cmd a refused command. Otherwise the connection must end, because input
// may have been lost. The prefetcher stops at the same error, so no other goroutine reads.
func (c *conn) skipTypedPublish(cmd *line.Command, fatal error) bool {
	if !errors.Is(fatal, line.ErrTextForSize) || c.login.hasSentConnect {
		return false
	}
	c.parser.SkipLine()
	if c.parser.Buffered() > 0 {
		return false
	}
	c.flush()
	defer c.readUntil(time.Time{})
	for range 2 { // if the process was paused, the first read can time out although input has arrived
		c.readUntil(time.Now().Add(payloadWait / 2))
		if n, err := c.nc.Read(make([]byte, 1)); n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return false
		}
	}
	cmd.Err = errcode.From(fatal, errcode.BadSize)
	return !c.down.Load() && c.login.ended.Load() == nil && !isClosed(c.stop) // these end the wait early
}

func hasInterrupt(text []byte) bool {
	at := bytes.Index(text, []byte(telnetDoMark))
	return at >= 2 && text[at-2] == telnetIAC
}
