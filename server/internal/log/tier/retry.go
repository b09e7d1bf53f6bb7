package tier

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/objects"
)

const (
	// The pauses between attemptsMax attempts take about two seconds. That outlasts a limit of one write per second.
	attemptsMax = 7
	// attemptsInOutage applies while the previous request has failed too, so that callers get their errors quickly.
	attemptsInOutage = 3

	// slowFactor multiplies the timeouts after a first one, because the store may only be slow.
	slowFactor = 5
	// slowTime is how long all requests get that factor after one has needed it.
	slowTime = time.Minute
)

var retryPauses = backoff.Backoff{Min: 50 * time.Millisecond, Max: time.Second, Jitter: 0.3}

// attempt makes one request to the store, and passes its body through the watch.
type attempt func(ctx context.Context, watch progressWatch) error

// retrier is the retry policy for all requests to the store. The zero value is ready. It is safe for concurrent use.
type retrier struct {
	isFailing atomic.Bool
	slowAt    atomic.Pointer[time.Time]
}

// run makes attempts until one has a definite result. Otherwise it returns the error of the last attempt.
func (r *retrier) run(ctx context.Context, try attempt) error {
	attempts := attemptsMax
	if r.isFailing.Load() {
		attempts = attemptsInOutage
	}
	factor := time.Duration(1)
	if at := r.slowAt.Load(); at != nil && time.Since(*at) < slowTime {
		factor = slowFactor
	}
	hasStalled := false
	for n := 1; ; n++ {
		began := time.Now()
		isEarly := n < attemptsInOutage && !hasStalled
		err := watchProgress(context.WithValue(ctx, earlyKey{}, isEarly), factor, try)
		if !isTransient(err) {
			r.isFailing.Store(false)
			if factor == slowFactor && time.Since(began) >= quietTime {
				r.slowAt.Store(new(time.Now()))
			}
			return err
		}
		isStalled := errors.Is(err, errStalled)
		if n == attempts || isStalled && hasStalled {
			r.isFailing.Store(true)
			return err
		}
		if isStalled {
			hasStalled = true
			factor = slowFactor
		}
		if retryPauses.Wait(ctx, n) != nil {
			return err
		}
	}
}

type earlyKey struct{}

// IsRoutineFailure reports whether a call to the store has failed in one of its first attempts, and is retried. Healthy
// stores have such failures.
func IsRoutineFailure(ctx context.Context, err error) bool {
	isEarly, _ := ctx.Value(earlyKey{}).(bool)
	return isEarly && isTransient(err)
}

var errLocalRead = errors.New("read the local log")

// definiteErrors would be the result of the next attempt too.
var definiteErrors = []error{objects.ErrConflict, objects.ErrDenied, objects.ErrUnconditional, objects.ErrFull, errLocalRead}

func isTransient(err error) bool {
	isDefinite := slices.ContainsFunc(definiteErrors, func(cause error) bool { return errors.Is(err, cause) })
	return err != nil && !isDefinite && !isDamage(err)
}
