package streams

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

// Fault is an error as JetStream's clients know it.
type Fault struct {
	Code        int    `json:"code"`
	ErrCode     int    `json:"err_code"`
	Description string `json:"description"`
}

func (f *Fault) Error() string { return f.Description }

// InvalidJSON returns the error for a request that cannot be parsed.
func InvalidJSON(err error) *Fault {
	return newFault(400, codeInvalidJSON, "invalid JSON: "+err.Error())
}

// Unavailable returns the error for a request that another broker has not answered.
func Unavailable(err error) *Fault { return newFault(503, codeUnavailable, err.Error()) }

func newFault(code, errCode int, description string) *Fault {
	return &Fault{code, errCode, description}
}

// Refused returns the error for a feature that topics and groups do not have.
func Refused(what, hint string) *Fault {
	return newFault(400, codeInvalidConfig, what+" not supported by this server; "+hint)
}

// faultOf returns nil for nil.
func faultOf(e *errcode.Error) *Fault {
	if e == nil {
		return nil
	}
	r := jetstream.Refuse(e)
	return newFault(r.HTTP, r.ErrCode, string(e.Code)+": "+e.Text())
}

// offlineFault is the error for a request that needs all partitions of a stream, of which one is unavailable.
func offlineFault(cause *errcode.Error) *Fault {
	return newFault(500, codeOffline, "stream is offline: "+cause.Text())
}

// IsOffline reports whether a partition of the stream is unavailable. f may be nil.
func (f *Fault) IsOffline() bool { return f != nil && f.ErrCode == codeOffline }

// JetStream's error codes that this package uses.
const (
	codeBadRequest      = 10003
	codeUnavailable     = 10008
	codeNoConsumer      = 10014
	codeInvalidJSON     = 10025
	codeNoMessage       = 10037
	codeInvalidConfig   = 10052
	codeNoSequence      = 10043
	codeDeleteFailed    = 10057
	codeStreamExists    = 10058
	codeNoStream        = 10059
	codeOverlap         = 10065
	codeUpdateFailed    = 10069
	codeReplicas        = 10074
	codeInvalidConsumer = 10012
	codeOffline         = 10118
	codePedantic        = 10157
)

// The faults that callers tell apart.
var (
	ErrNoStream   = newFault(404, codeNoStream, "stream not found")
	ErrNoConsumer = newFault(404, codeNoConsumer, "consumer not found")
	ErrNoMessage  = newFault(404, codeNoMessage, "no message found")
	ErrBadRequest = newFault(400, codeBadRequest, "bad request")
)

// streamFault gives an error of a topic the numbers that JetStream has for streams.
func streamFault(err *errcode.Error) *Fault {
	if err.Code == errcode.NameCollision {
		return newFault(400, codeOverlap, "subjects overlap with an existing stream: "+err.Text())
	}
	return faultOf(err)
}

func badConsumer(errCode int, text string) *Fault { return newFault(400, errCode, text) }

// ErrMoved means that another broker runs the consumers now.
var ErrMoved = newFault(409, 0, "leadership change")
