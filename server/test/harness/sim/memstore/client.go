package memstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// callTimeout is the time limit that a broker gives to a call of its metadata plugin.
const callTimeout = 2 * time.Second

// Link is the way between a client and its backend. Each method returns nil when a message has passed.
type Link interface {
	Send(ctx context.Context, request []byte) error
	Receive(ctx context.Context) error
}

// Options configure a Client.
type Options struct {
	Link    Link
	Session time.Duration // how long a session lasts without a renewal
	Shared  bool          // the store is that of a cluster
}

// Client is the metadata plugin of one broker.
type Client struct {
	backend *Backend
	opt     Options
	closed  chan struct{}
	tasks   sync.WaitGroup // they watch the sessions
}

var _ metadata.Store = (*Client)(nil)

// Connect returns a client, which the caller closes.
func (b *Backend) Connect(o Options) *Client {
	return &Client{backend: b, opt: o, closed: make(chan struct{})}
}

// Close ends the client as the end of its process does: the keys of its sessions stay until these expire.
func (c *Client) Close() error {
	c.backend.mu.Lock()
	close(c.closed)
	c.backend.mu.Unlock()
	c.tasks.Wait()
	return nil
}

// errNoAnswer means that the backend has carried out a request, and that its answer is lost.
var errNoAnswer = fmt.Errorf("%w: no answer", metadata.ErrUnavailable)

// call sends a request, which the backend carries out under its lock.
func (c *Client) call(ctx context.Context, request []byte, serveLocked func() error) error {
	limit, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if c.backend.awaitRunning(limit) != nil || c.opt.Link.Send(limit, request) != nil {
		return errors.Join(metadata.ErrUnavailable, ctx.Err())
	}
	err := c.serve(serveLocked)
	if c.receive(limit) != nil {
		return errors.Join(errNoAnswer, ctx.Err())
	}
	return err
}

func (c *Client) serve(serveLocked func() error) error {
	c.backend.mu.Lock()
	defer c.backend.mu.Unlock()
	if c.backend.restarted != nil { // it was killed while the request was on its way
		return metadata.ErrUnavailable
	}
	select {
	case <-c.closed:
		return metadata.ErrUnavailable
	default:
		return serveLocked()
	}
}

// receive waits until a message of the backend has arrived.
func (c *Client) receive(ctx context.Context) error {
	if err := c.backend.awaitRunning(ctx); err != nil {
		return err
	}
	return c.opt.Link.Receive(ctx)
}

// Describe implements metadata.Store.
func (c *Client) Describe(context.Context) (metadata.Description, error) {
	return metadata.Description{Name: "memory", Version: "1", Shared: c.opt.Shared, Successors: true, SessionTimeout: c.opt.Session}, nil
}

// Get implements metadata.Store.
func (c *Client) Get(ctx context.Context, key string) (metadata.Entry, error) {
	if err := metadata.CheckKey(key); err != nil {
		return metadata.Entry{}, err
	}
	return ask(ctx, c, nil, func() (metadata.Entry, error) { return c.backend.getLocked(key) })
}

// List implements metadata.Store.
func (c *Client) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	if err := metadata.CheckPrefix(prefix); err != nil {
		return metadata.Snapshot{}, err
	}
	if c.backend.isUnreadable(prefix) {
		return metadata.Snapshot{}, metadata.ErrUnavailable
	}
	return ask(ctx, c, nil, func() (metadata.Snapshot, error) { return c.backend.listLocked(prefix), nil })
}

// ask is call for a request with a result. After an error the result is zero.
func ask[T any](ctx context.Context, c *Client, request []byte, serveLocked func() (T, error)) (T, error) {
	var result, none T
	err := c.call(ctx, request, func() (err error) {
		result, err = serveLocked()
		return err
	})
	if err != nil {
		return none, err
	}
	return result, nil
}

// Commit implements metadata.Store. The link sees the keys and values that it puts.
func (c *Client) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if err := t.Check(); err != nil {
		return 0, err
	}
	var request []byte
	for _, p := range t.Puts {
		request = append(append(request, p.Key...), p.Value...)
	}
	revision, err := ask(ctx, c, request, func() (metadata.Revision, error) { return c.backend.commitLocked(t) })
	if errors.Is(err, errNoAnswer) {
		return 0, errors.Join(metadata.ErrUnknown, ctx.Err())
	}
	return revision, err
}

// Watch implements metadata.Store.
func (c *Client) Watch(ctx context.Context, prefix string, after metadata.Revision) (metadata.Watcher, error) {
	if err := metadata.CheckPrefix(prefix); err != nil {
		return nil, err
	}
	changes, err := ask(ctx, c, nil, func() (metadata.Watcher, error) { return c.backend.history.Watch(prefix, after) })
	if err != nil {
		return nil, err
	}
	return &watcher{Watcher: changes, client: c, prefix: prefix}, nil
}

// watcher delivers the changes that have passed the link.
type watcher struct {
	metadata.Watcher
	client   *Client
	prefix   string
	inFlight []metadata.Event
}

func (w *watcher) Next(ctx context.Context) (events []metadata.Event, err error) {
	if w.inFlight == nil {
		w.inFlight, err = w.Watcher.Next(ctx)
	}
	if err != nil {
		return nil, err
	}
	if w.client.backend.isUnreadable(w.prefix) {
		return nil, metadata.ErrUnavailable
	}
	for w.client.receive(ctx) != nil { // a watch outlives its connection
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	events = w.inFlight
	w.inFlight = nil
	return events, nil
}
