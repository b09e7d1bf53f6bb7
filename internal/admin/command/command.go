// Package command parses the commands of the text protocol into the types of package request, and encodes its frames.
// The server and tlfake share it, so that both refuse the same input with the same errors. It has no I/O.
//
// A request may refer to the memory of its command.
package command

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// badArgs returns an error that names the usage of a verb.
func badArgs(verb line.Verb, format string, args ...any) *errcode.Error {
	return errcode.New(errcode.BadArgs, fmt.Sprintf(format, args...), "use "+verb.Usage())
}

// Count checks that a command has from least to most arguments.
func Count(cmd *line.Command, least, most int) *errcode.Error {
	if n := len(cmd.Args); n < least || n > most {
		return badArgs(cmd.Verb, "%s has %d arguments", cmd.Verb, n)
	}
	return nil
}
