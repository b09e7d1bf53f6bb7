package memstore

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// session is the client's side of a session.
type session struct {
	client *Client
	id     metadata.SessionID
	lost   <-chan struct{}
	lose   func()
}

// Session implements metadata.Store.
func (c *Client) Session(ctx context.Context) (metadata.Session, error) {
	return ask(ctx, c, nil, func() (metadata.Session, error) {
		id, ended := c.backend.beginSessionLocked(c.opt.Session)
		life, lose := context.WithCancel(context.Background())
		c.tasks.Go(func() {
			defer lose()
			select {
			case <-ended:
				_ = c.receive(life) // the client learns of the end only through its link
			case <-life.Done():
			}
		})
		c.tasks.Go(func() {
			defer lose()
			select {
			case <-c.closed:
			case <-life.Done():
			}
		})
		return &session{client: c, id: id, lost: life.Done(), lose: lose}, nil
	})
}

func (s *session) ID() metadata.SessionID { return s.id }

func (s *session) Lost() <-chan struct{} { return s.lost }

func (s *session) Renew(ctx context.Context) (time.Time, error) {
	until := time.Now().Add(s.client.opt.Session)
	return ask(ctx, s.client, nil, func() (time.Time, error) { return until, s.client.backend.renewLocked(s.id) })
}

func (s *session) Close() error {
	s.lose()
	_ = s.client.call(context.Background(), nil, func() error { // otherwise the session expires
		s.client.backend.endSessionLocked(s.id)
		return nil
	})
	return nil
}
