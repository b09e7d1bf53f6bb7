package text

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// traceDisabled is the destination with which NATS marks an ordinary message that it must not trace.
const traceDisabled = "trace disabled"

// isTraceOnly reports whether a publish is the dry run of nats trace. Such a message must have no effect. This server
// reports no traces.
func isTraceOnly(cmd *line.Command) bool {
	const only, destination = "Nats-Trace-Only", "Nats-Trace-Dest"
	if cmd.Verb != line.HPub || !bytes.Contains(cmd.Header, []byte(only)) {
		return false
	}
	isOn := false
	hasDestination := false
	for header := range strings.Lines(string(cmd.Header)) {
		switch name, value, _ := strings.Cut(header, ":"); name {
		case only:
			isOn = slices.Contains([]string{"1", "true", "on"}, strings.ToLower(strings.TrimSpace(value)))
		case destination:
			hasDestination = !slices.Contains([]string{"", traceDisabled}, strings.TrimSpace(value))
		}
	}
	return isOn && hasDestination
}

// isFastBatch reports whether a publish belongs to a batch of allow_batched, whose client expects flow control and the
// detection of gaps.
func isFastBatch(cmd *line.Command) bool {
	return bytes.HasSuffix(command.ReplyTo(cmd), []byte(".$FI"))
}

var errFastBatch = errcode.New(errcode.NotSupported, "the fast batches of allow_batched are not supported", "publish asynchronously, or in atomic batches")
