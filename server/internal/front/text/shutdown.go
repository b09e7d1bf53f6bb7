package text

import (
	"context"
	"sync"
	"time"
)

// Shutdown lets every connection send its queued answers and close. It cuts off the connections that remain when ctx
// ends and returns when none is left. The caller closes the listener first.
func (s *Server) Shutdown(ctx context.Context) {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	if s.opt.JetStream != nil {
		s.opt.JetStream.EndPulls()
	}
	all := s.openConns()
	for _, c := range all {
		c.shutdown()
	}
	gone := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() { s.serving.Wait(); close(gone) })
	select {
	case <-gone:
	case <-ctx.Done():
		for _, c := range all {
			c.abort()
		}
	}
	wait.Wait()
}

// Retire puts the server into lame duck mode. It asks every client to connect elsewhere and waits for the time grace.
// Then it closes the remaining connections one by one. This takes the time spread, so that the clients do not all reach
// the next server at once. It returns when no connection is left or when ctx ends. The caller closes the listener
// first.
func (s *Server) Retire(ctx context.Context, grace, spread time.Duration) {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	for _, c := range s.openConns() {
		if c.keepalive.kind.Load() != kindUnknown { // a client that has not sent CONNECT does not expect a second INFO
			c.box.Send(func(dst []byte) []byte { return c.appendInfoOf(dst, leaving) })
		}
	}
	if !s.waitConns(ctx, grace) {
		return
	}
	left := s.openConns()
	for i, c := range left {
		c.shutdown()
		if !s.waitConns(ctx, spread/time.Duration(len(left))) || i == len(left)-1 {
			return
		}
	}
}

// waitConnsEvery is how often a retiring server checks whether clients are still connected.
const waitConnsEvery = 20 * time.Millisecond

// waitConns waits for d. It returns false earlier if no connection is left or ctx has ended.
func (s *Server) waitConns(ctx context.Context, d time.Duration) bool {
	over := time.NewTimer(d)
	defer over.Stop()
	look := time.NewTicker(waitConnsEvery)
	defer look.Stop()
	for {
		if s.Connections() == 0 {
			return false
		}
		select {
		case <-over.C:
			return true
		case <-ctx.Done():
			return false
		case <-look.C:
		}
	}
}
