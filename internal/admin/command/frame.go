package command

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Framer encodes records and live messages as MSG and HMSG frames for one subscription or GET.
type Framer struct {
	Opt   Options
	SID   []byte
	Reply []byte // for the acknowledgement of the next record; empty: none

	subject, header []byte
}

// Place is where a record is stored.
type Place struct {
	Topic     string
	Partition partition.ID
	Offset    record.Offset
}

// Append encodes one record. With Opt.Literal its subject is the topic's name, and otherwise the full address.
func (f *Framer) Append(dst []byte, at Place, r *record.Record) []byte {
	if f.Opt.Literal {
		f.subject = append(f.subject[:0], at.Topic...)
	} else {
		f.subject = address.AppendAddress(f.subject[:0], at.Topic, at.Partition, at.Offset)
	}
	f.header = f.header[:0]
	if f.Opt.Headers && (f.Opt.Timestamps || line.NeedsHeaders(r)) {
		f.header, _ = line.AppendHeaders(f.header, r, line.HeaderOptions{Timestamp: f.Opt.Timestamps, Library: f.Opt.Library, Untrimmed: true})
		if len(f.header) <= len("NATS/1.0\r\n\r\n") { // only headers that this client does not receive
			f.header = f.header[:0]
		}
	}
	return f.AppendLive(dst, line.Head{Subject: f.subject, Reply: f.Reply}, f.header, r.Value)
}

// AppendLive encodes a message unchanged, but without headers for a client that does not support them. It sets head.SID.
func (f *Framer) AppendLive(dst []byte, head line.Head, header, payload []byte) []byte {
	head.SID = f.SID
	if len(header) == 0 || !f.Opt.Headers {
		dst = line.AppendMsgReply(dst, head, len(payload))
	} else {
		dst = append(line.AppendHMsgReply(dst, head, line.Sizes{Header: len(header), Total: len(header) + len(payload)}), header...)
	}
	return line.AppendEnd(append(dst, payload...))
}

// AppendRefusal encodes the answer to a command that was refused. Without verbose, the verbs of NATS have no answers, so
// the error is sent as -ERR ASYNC. NATS libraries get the error texts of NATS, and other clients get a suggestion after a
// typing mistake.
func AppendRefusal(dst []byte, o *Options, cmd *line.Command, e *errcode.Error) []byte {
	if !o.Library {
		e = withSuggestion(cmd, e)
	}
	switch cmd.Verb {
	case line.Pub, line.HPub, line.Sub, line.Unsub, line.Connect, line.Ping, line.Pong:
		if o.Library && !o.Relay {
			return line.AppendNATSErr(dst, natslib.Refused(cmd, e))
		}
		if about := cmd.Verb.String(); !o.Verbose {
			if len(cmd.Args) > 0 && cmd.Verb != line.Connect { // its JSON may contain a password or a token
				about += " " + string(cmd.Args[0])
			}
			return line.AppendAsyncErr(dst, e, about)
		}
	}
	return line.AppendErr(dst, e)
}

// AppendAssign encodes the event ASSIGN.
func AppendAssign(dst []byte, name string, generation group.Generation, positions []group.StoredPosition) []byte {
	return appendEvent(dst, fmt.Sprintf("ASSIGN %s %d", name, generation), positions, appendStart)
}

// AppendRelayedAssign encodes an ASSIGN for another broker's CONSUME, in which =<topic id> follows each address.
func AppendRelayedAssign(dst []byte, name string, generation group.Generation, positions []group.StoredPosition) []byte {
	return appendEvent(dst, fmt.Sprintf("ASSIGN %s %d", name, generation), positions, func(dst []byte, p group.StoredPosition) []byte {
		return append(appendStart(dst, p), "="+p.TopicID...)
	})
}

func appendStart(dst []byte, p group.StoredPosition) []byte {
	return address.AppendAddress(dst, p.Topic, p.ID, p.Next)
}

// AppendRevoke encodes the event REVOKE.
func AppendRevoke(dst []byte, name string, generation group.Generation, partitions []group.Partition) []byte {
	return appendEvent(dst, fmt.Sprintf("REVOKE %s %d", name, generation), partitions, func(dst []byte, p group.Partition) []byte {
		return fmt.Appendf(dst, "%s/%d", p.Topic, p.ID)
	})
}

// eventBytes limits the line of an event. The partitions beyond it get another line.
const eventBytes = 3500

// appendEvent appends one or more lines that begin with head.
func appendEvent[T any](dst []byte, head string, items []T, appendItem func([]byte, T) []byte) []byte {
	begin := 0
	for i, item := range items {
		if i == 0 || len(dst)-begin > eventBytes {
			if i > 0 {
				dst = line.AppendEnd(dst)
			}
			begin = len(dst)
			dst = append(dst, head...)
		}
		dst = appendItem(append(dst, ' '), item)
	}
	return line.AppendEnd(dst)
}

// ErrFenced returns the error for the end of a membership that the client has not asked for.
func ErrFenced(reason string) *errcode.Error {
	return errcode.New(errcode.StaleGeneration, "this connection is not a member any more: "+reason, "send JOIN again")
}
