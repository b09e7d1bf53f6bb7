package outbox

import (
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Report selects how a client learns the outcome of a publish.
type Report uint8

// The kinds of reports.
const (
	ReportAll        Report = iota // +OK or -ERR for each record: verbose, and the native verbs
	ReportAllNATS                  // the same with failures in NATS's own words
	ReportAllPlain                 // the same, with a plain +OK for success, because some libraries accept nothing else
	ReportErrors                   // -ERR ASYNC for a failure
	ReportErrorsNATS               // -ERR with NATS's texts for a failure
	ReportNone                     // the reply subject gets the outcome, and nothing else does
)

// hasText reports whether append writes anything for a settled publish.
func (a *Answer) hasText() bool {
	r := &a.req
	return r.Once || r.Report <= ReportAllPlain || r.Report != ReportNone && a.outcome.Err != nil
}

// append encodes a settled answer.
func (a *Answer) append(dst []byte) []byte {
	r := &a.req
	switch {
	case r.Partition == nil:
		return append(dst, a.literal...)
	case a.outcome.Err != nil:
		return a.appendFailure(dst)
	case r.Once:
		return line.AppendOK(dst, string(address.AppendAddress(nil, r.Partition.Name.Topic, r.Partition.Name.ID, a.outcome.Base))+" "+a.outcome.Durability)
	case r.Report > ReportAllPlain:
		return dst
	case r.Report == ReportAllPlain:
		for range a.outcome.N {
			dst = line.AppendOK(dst, "")
		}
		return dst
	}
	name, o := r.Partition.Name, a.outcome
	for i := range o.N {
		dst = append(dst, "+OK "...)
		dst = address.AppendAddress(dst, name.Topic, name.ID, o.Base+record.Offset(i))
		dst = append(dst, ' ')
		dst = append(dst, o.Durability...)
		dst = append(dst, '\r', '\n')
	}
	return dst
}

func (a *Answer) appendFailure(dst []byte) []byte {
	r, err := &a.req, a.outcome.Err
	if r.Once {
		return line.AppendErr(dst, err)
	}
	for range a.outcome.N {
		switch r.Report {
		case ReportAll:
			dst = line.AppendErr(dst, err)
		case ReportErrors:
			dst = line.AppendAsyncErr(dst, err, r.Verb.String()+" "+r.Partition.Name.Topic+"/"+strconv.Itoa(int(r.Partition.Name.ID)))
		case ReportErrorsNATS, ReportAllNATS, ReportAllPlain:
			dst = line.AppendNATSErr(dst, natslib.PublishFailed(r.Partition.Name.Topic, err))
		}
	}
	return dst
}
