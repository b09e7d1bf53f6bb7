package combined

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

var errObjects = errors.New("the object store has failed")

// intercept passes the calls of the object store through a hook, until the faults end.
func (w *world) intercept(hook membucket.Hook) {
	w.objects.Intercept(hook)
	w.repairWith(func() { w.objects.Intercept(nil) })
}

func refuseObjects(context.Context, membucket.Call, func() error) error { return errObjects }

// unsteadyObjects returns a hook that loses some answers, and applies some writes after their callers have given up.
func unsteadyObjects() membucket.Hook {
	var calls atomic.Int64
	return func(_ context.Context, call membucket.Call, apply func() error) error {
		switch n := calls.Add(1); {
		case n%7 == 0:
			_ = apply()
		case n%3 == 0 && call.Op == membucket.Put:
			time.AfterFunc(time.Duration(n%5)*time.Second, func() { _ = apply() })
		default:
			return apply()
		}
		return errObjects
	}
}

// refuseWrites is a store that stays above its quota.
func refuseWrites(_ context.Context, call membucket.Call, apply func() error) error {
	if call.Op == membucket.Put {
		return objects.ErrFull
	}
	return apply()
}

// unreliableObjects returns a hook with the single failures of a healthy service: errors, lost answers and dead connections.
func unreliableObjects() membucket.Hook {
	var calls atomic.Int64
	return func(ctx context.Context, _ membucket.Call, apply func() error) error {
		switch n := calls.Add(1); {
		case n%29 == 0:
			<-ctx.Done()
		case n%11 == 0:
			_ = apply()
		case n%5 != 0:
			return apply()
		}
		return errObjects
	}
}
