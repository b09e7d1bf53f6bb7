package producer

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
)

// outcome is the answer for one request.
type outcome struct {
	ack link.Ack
	err error
}

// attempt collects the answers after a batch was sent once. They arrive in the order of the requests.
type attempt struct {
	errors fault.Maker
	done   chan struct{} // closed when all requests that were sent have an answer
	link   *link.Link    // the link of a numbered batch; immutable once the attempt is in progress.newest

	mu       sync.Mutex
	outcomes []outcome // guarded by mu; one for each request
	answered int       // guarded by mu
	sent     int       // guarded by mu; -1 while the requests are being sent
	closed   bool      // guarded by mu; later answers are only counted
}

func newAttempt(requests int, errors fault.Maker) *attempt {
	return &attempt{errors: errors, done: make(chan struct{}), outcomes: make([]outcome, requests), sent: -1}
}

// Complete stores the next answer.
func (a *attempt) Complete(ack link.Ack, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closed {
		a.outcomes[a.answered] = outcome{ack, err}
	}
	if a.answered++; a.answered == a.sent {
		close(a.done)
	}
}

// end sets how many requests were sent. err is the error for the first request that was not sent, and notSent is the
// error for those after it.
func (a *attempt) end(sent int, err, notSent error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := sent; i < len(a.outcomes); i++ {
		a.outcomes[i].err = err
		err = notSent
	}
	if a.sent = sent; a.answered == sent {
		close(a.done)
	}
}

// close returns the outcomes. Requests that were sent but not answered get an error with the reason for which ctx has
// ended.
func (a *attempt) close(ctx context.Context) []outcome {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for i := a.answered; i < a.sent; i++ {
		a.outcomes[i].err = a.errors.Link(true, context.Cause(ctx))
	}
	return a.outcomes
}
