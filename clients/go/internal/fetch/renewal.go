package fetch

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// loginRequest is a request of a link.Renewal, which the requester sends between two FETCH requests.
type loginRequest struct {
	text string
	done func(link.Answer)
}

// startRenewal renews the login of the current connection until stop is called.
func (r *requester) startRenewal(ctx context.Context) (stop func()) {
	renewal := link.NewRenewal(r.link, func(text string, done func(link.Answer)) {
		r.mu.Lock()
		r.logins = append(r.logins, loginRequest{text, done})
		r.mu.Unlock()
		r.interruptFetch()
	})
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { renewal.Run(ctx) })
	return func() {
		cancel()
		wg.Wait()
		r.dequeueLogins()
	}
}

func (r *requester) dequeueLogins() []loginRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	queued := r.logins
	r.logins = nil
	return queued
}

// sendLogins sends the queued requests of the renewal, and reads their answers.
func (r *requester) sendLogins() error {
	for _, request := range r.dequeueLogins() {
		r.expectAnswer(0)
		if err := r.write([]byte(request.text + "\r\n")); err != nil {
			return err
		}
		answer, err := r.readAnswer()
		if err != nil {
			return err
		}
		r.noteAnswer()
		request.done(answer)
	}
	return nil
}

func (r *requester) readAnswer() (link.Answer, error) {
	for {
		if err := r.next(r.link.PingInterval); err != nil {
			return link.Answer{}, err
		}
		switch r.frame.Kind {
		case line.FrameOK, line.FrameData:
			return link.Answer{Data: r.frame.Payload}, nil
		case line.FrameErr:
			return link.Answer{Err: link.ServerError(&r.frame, r.link.Errors)}, nil
		case line.FramePong: // of interruptFetch
		default:
			return link.Answer{}, fault.Violation("the renewal of the login is answered with something else")
		}
	}
}
