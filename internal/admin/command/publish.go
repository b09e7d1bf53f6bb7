package command

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// keySubject returns the subject in an address such as $KV.config.a/0#, whose slashes belong to the key of a key-value
// store. Without the final #, a slash would name a partition.
func keySubject(field []byte) (_ []byte, ok bool) {
	subject, ok := bytes.CutSuffix(field, []byte("#"))
	return subject, ok && bytes.HasPrefix(subject, []byte("$KV.")) && !bytes.ContainsAny(subject, "#@")
}

// PublishAddress parses the address of a publish. If literal is true, the address of a PUB or HPUB is only a topic's
// name.
func PublishAddress(cmd *line.Command, literal bool) (address.Address, *errcode.Error) {
	if literal && cmd.Verb != line.Send {
		return address.ParseLiteral(cmd.Args[0]), nil
	}
	if subject, ok := keySubject(cmd.Args[0]); ok {
		return address.ParseLiteral(subject), nil
	}
	addr, err := address.Parse(cmd.Args[0])
	if err == nil {
		err = addr.ForPublish()
	}
	if err != nil {
		return addr, errcode.From(err, errcode.BadAddress)
	}
	if address.HasWildcard(addr.Topic) {
		return addr, errcode.New(errcode.BadAddress, "a record goes to one topic, not to a pattern", "name the topic")
	}
	return addr, nil
}

// IsSubject reports whether subject is valid and not a pattern. It first searches for * and >, because most
// subjects contain neither, and this is faster than a comparison of tokens.
func IsSubject(subject []byte) bool {
	plain := bytes.IndexByte(subject, '*') < 0 && bytes.IndexByte(subject, '>') < 0
	return address.ValidSubject(subject) && (plain || !address.HasWildcard(subject))
}

// ErrNoSubject refuses a live message whose subject fails IsSubject.
var ErrNoSubject = errcode.New(errcode.BadAddress, "a message goes to one subject: tokens joined by single dots, none of them * or >", "name the subject")

// ReplyTo returns the reply subject of a publish, or nil.
func ReplyTo(cmd *line.Command) []byte {
	if len(cmd.Args) > 1 {
		return cmd.Args[1]
	}
	return nil
}

// CheckReplyTo refuses an invalid reply subject. NATS libraries may send one, as to a NATS server.
func CheckReplyTo(reply []byte, o *Options) *errcode.Error {
	if reply == nil || o.Library || IsSubject(reply) {
		return nil
	}
	return errcode.New(errcode.BadAddress, fmt.Sprintf("the reply-to %q is not a subject without wildcards", errcode.Clip(reply)),
		"name the one subject for replies")
}

// ParseHeaders parses the header block of an HPUB into rec. library is true if a NATS library has sent it.
func ParseHeaders(block []byte, addr *address.Address, rec *record.Record, library bool) *errcode.Error {
	const otherLines = 5 // the first and the last line, and the fields of the record
	if len(block) > record.HeadersMax && bytes.Count(block, []byte{'\n'}) > record.HeadersMax+otherLines {
		return request.ErrTooManyHeaders
	}
	err := parseHeaders(block, addr, rec, library)
	if err == nil && len(rec.Headers) > record.HeadersMax {
		return request.ErrTooManyHeaders
	}
	return err
}

func parseHeaders(block []byte, addr *address.Address, rec *record.Record, library bool) *errcode.Error {
	if library {
		if err := line.ParseLibraryHeaders(block, rec, addr.HasKey); err != nil {
			return errcode.From(err, errcode.BadHeaders)
		}
		return nil
	}
	fields, err := line.ParseHeaders(block, rec)
	if err != nil {
		return errcode.From(err, errcode.BadHeaders)
	}
	if addr.HasKey {
		if fields.Key {
			return errcode.New(errcode.BadHeaders, "the key is given twice, in the address and as a header", "leave one of them out")
		}
		rec.Key = addr.Key
	}
	return nil
}

// ParseProduce parses PRODUCE. Chain is valid also with an error, because a refused request breaks its chain.
func ParseProduce(cmd *line.Command) (r request.Produce, fault *errcode.Error) {
	r = request.Produce{Batches: cmd.Payload, Plan: -1, Chain: -1}
	for _, arg := range cmd.Args[1:] {
		if !setProduceOption(&r, string(arg)) && fault == nil {
			fault = badArgs(line.Produce, "%q is not an option of PRODUCE", errcode.Clip(arg))
		}
	}
	addr, err := address.Parse(cmd.Args[0])
	if err == nil {
		err = addr.ForPublish()
	}
	if err == nil && addr.Partition == partition.None {
		err = errcode.New(errcode.BadAddress, "PRODUCE names no partition", "use "+line.Produce.Usage())
	}
	if err != nil {
		return r, errcode.From(err, errcode.BadAddress)
	}
	r.Topic = addr.Topic
	r.Partition = addr.Partition
	return r, fault
}

func setProduceOption(r *request.Produce, arg string) (ok bool) {
	switch key, value, _ := strings.Cut(arg, "="); key {
	case "acks":
		r.Unacked = value == "0"
		r.LeaderOnly = value != "all"
		ok = value == "0" || value == "1" || value == "all"
	case "timeout":
		d, err := address.ParseDuration(value)
		r.Timeout = d
		ok = err == nil && d >= time.Millisecond
	case "plan":
		n, err := strconv.ParseUint(value, 10, 63) // digits only
		r.Plan = int64(n)
		ok = err == nil
	case "held", "part":
		n, err := strconv.ParseUint(value, 10, 31)
		r.Held = int(n)
		r.IsPart = key == "part"
		ok = err == nil
	case "chain":
		n, err := strconv.ParseUint(value, 10, 63)
		r.Chain = int64(n)
		ok = err == nil
	}
	return ok
}
