package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// watcher reads one stream of etcd after the other. The watcher of etcd's client is not used, because it resumes
// silently on an etcd that has lost its data, and then skips all changes up to its old revision.
type watcher struct {
	store  *Store
	prefix string                // in etcd
	after  int64                 // revision of the last event; used only by run
	events chan []metadata.Event // without a buffer: etcd keeps the changes for a slow reader
	life   context.Context       // its cause is the error of Next
	end    context.CancelCauseFunc
	task   sync.WaitGroup
}

// Watch watches prefix. ctx limits only the check of the revision.
func (s *Store) Watch(ctx context.Context, prefix string, after metadata.Revision) (metadata.Watcher, error) {
	if err := metadata.CheckPrefix(prefix); err != nil {
		return nil, err
	}
	if after < 0 {
		return nil, fmt.Errorf("%w: there is no revision %d", metadata.ErrCompacted, after)
	}
	w := &watcher{store: s, prefix: s.keys + prefix, after: max(int64(after), 1), events: make(chan []metadata.Event)} // an empty etcd has revision 1
	m, err := w.connect(ctx)
	if err != nil {
		return nil, err
	}
	w.life, w.end = context.WithCancelCause(s.life)
	w.task.Go(func() { w.end(w.run(m)) })
	return w, nil
}

// connect returns a server that has the watcher's revision. ErrCompacted means that it is too old, or not reached.
func (w *watcher) connect(ctx context.Context) (found *member, _ error) {
	err := w.store.link.do(ctx, func(ctx context.Context, m *member) error {
		found = m
		_, err := m.kv.Get(ctx, w.prefix, clientv3.WithRev(w.after), clientv3.WithCountOnly())
		return err
	})
	return found, err
}

// run returns why the watch has ended.
func (w *watcher) run(m *member) error {
	for {
		err := w.follow(m)
		if errors.Is(err, metadata.ErrCompacted) {
			return err
		}
		for err = metadata.ErrUnavailable; errors.Is(err, metadata.ErrUnavailable); {
			if !sleep(w.life, retryPause) {
				return ErrClosed
			}
			m, err = w.connect(w.life)
		}
		if err != nil {
			return err
		}
	}
}

// follow passes the events of one stream on. It always ends with an error.
func (w *watcher) follow(m *member) error {
	ctx, cancel := context.WithCancel(m.context(w.life))
	defer cancel() // ends the stream
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte(w.prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(w.prefix)), StartRevision: w.after + 1}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	for {
		resp, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case resp.CompactRevision != 0:
			return fmt.Errorf("%w: etcd has compacted its history up to revision %d", metadata.ErrCompacted, resp.CompactRevision)
		case resp.Canceled:
			w.store.opt.Logger.Warn("etcd has ended a watch; will retry", "reason", resp.CancelReason)
			sleep(ctx, probeEvery)
			return errors.New(resp.CancelReason)
		case len(resp.Events) == 0:
			continue
		}
		events := make([]metadata.Event, len(resp.Events)) // of whole revisions
		for i, e := range resp.Events {
			events[i] = metadata.Event{Entry: w.store.entry(e.Kv), Deleted: e.Type == mvccpb.DELETE}
		}
		slices.SortFunc(events, func(a, b metadata.Event) int {
			return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Key, b.Key))
		})
		w.after = int64(events[len(events)-1].Revision)
		select {
		case w.events <- events:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Next waits for events and returns them.
func (w *watcher) Next(ctx context.Context) ([]metadata.Event, error) {
	select {
	case events := <-w.events:
		return events, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-w.life.Done():
		if w.store.life.Err() != nil {
			return nil, ErrClosed
		}
		return nil, context.Cause(w.life)
	}
}

// Close ends the watch and returns when its goroutine has.
func (w *watcher) Close() error {
	w.end(ErrClosed)
	w.task.Wait()
	return nil
}
