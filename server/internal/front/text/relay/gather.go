package relay

import (
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Gather returns the completion callback for n requests, of which there must be at least one. The last call passes the first
// error to done.
func Gather(n int, done func(*errcode.Error)) func(*errcode.Error) {
	var finished atomic.Int64
	var first atomic.Pointer[errcode.Error]
	return func(err *errcode.Error) {
		first.CompareAndSwap(nil, err)
		if finished.Add(1) == int64(n) {
			done(first.Load())
		}
	}
}
