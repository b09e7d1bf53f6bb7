package etcd

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// termPoll is how long a call may take before the server is asked for its term, and the pause between such questions.
const termPoll = 100 * time.Millisecond

// callInTerm runs a call, and cancels it when etcd has elected another leader. A request that the server has forwarded
// to a dead leader would otherwise wait for its deadline (etcd issue 8975).
func (m *member) callInTerm(ctx context.Context, call func(context.Context, *member) error) error {
	ctx, cancel := context.WithCancel(ctx)
	term := m.term.Load()
	polled := make(chan struct{})
	poll := time.AfterFunc(termPoll, func() {
		defer close(polled)
		m.awaitTermAfter(ctx, term)
		cancel()
	})
	err := call(m.context(ctx), m)
	cancel()
	if !poll.Stop() {
		<-polled
	}
	return err
}

// awaitTermAfter returns when the server has applied an entry of a later term, or when ctx has ended.
func (m *member) awaitTermAfter(ctx context.Context, term uint64) {
	for more := true; more; more = sleep(ctx, termPoll) {
		// A serializable read needs neither a leader nor more permissions than a probe.
		resp, err := pb.NewKVClient(m.conn).Range(m.context(ctx), &pb.RangeRequest{Key: []byte(m.prefix + "/"), Serializable: true, CountOnly: true})
		if err == nil && resp.Header.GetRaftTerm() > term {
			m.term.Store(resp.Header.GetRaftTerm())
			return
		}
	}
}
