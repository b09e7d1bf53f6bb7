package nats

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// Options configure a Bridge.
type Options struct {
	Config bridge.Config // checked
	Logger *slog.Logger
	// Standalone says that no server runs this bridge. Then it takes turns with others also without a cluster.
	Standalone bool
	// Dialer opens the connections to both sides; nil: that of package net.
	Dialer Dialer
}

// Dialer opens connections. *net.Dialer is one.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Bridge is a running bridge.
type Bridge struct {
	config bridge.Config
	dialer Dialer
	log    *slog.Logger
	flows  []*flow
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

var _ bridge.Bridge = (*Bridge)(nil)

func newBridge(o Options) *Bridge {
	b := &Bridge{config: o.Config, dialer: o.Dialer, log: o.Logger}
	if b.dialer == nil {
		b.dialer = new(net.Dialer)
	}
	return b
}

// Start starts a bridge. It returns at once, and connects in the background. The caller must close the bridge.
func Start(o Options) (*Bridge, error) {
	ctx, cancel := context.WithCancel(context.Background())
	b := newBridge(o)
	b.cancel = cancel
	var guards []*roleGuard
	for i := range b.config.Import {
		in := &b.config.Import[i]
		f := newFlow(bridge.DirectionImport, in.From(), in.To, b.log)
		l := newLock(b, o.Standalone, bridge.Redacted(b.config.NATS), b.config.Domain, in.From(), in.Consumer)
		convert, err := newRecorder(in)
		if err != nil {
			cancel()
			return nil, err
		}
		guard := &roleGuard{bridge: b, flow: f}
		if in.Stream == "" {
			guard.session = (&subjectImport{flow: f, bridge: b, in: in, records: convert, lock: l}).session
			guard.outlastsFence = in.Consumer == "" // in a named queue group, it would take messages from the new primary
		} else {
			guard.session = (&streamImport{flow: f, bridge: b, in: in, records: convert, lock: l}).session
		}
		b.flows, guards = append(b.flows, f), append(guards, guard)
	}
	for i := range b.config.Export {
		out := &b.config.Export[i]
		f := newFlow(bridge.DirectionExport, out.Topic, out.Subject, b.log)
		subject, err := out.SubjectTemplate()
		if err != nil {
			cancel()
			return nil, err
		}
		e := &export{flow: f, bridge: b, out: out, subject: subject, lock: newLock(b, o.Standalone, b.config.GroupName(out)), outcomes: map[string]error{}}
		e.idTag = idTag(out, b.config.Export[:i])
		b.flows, guards = append(b.flows, f), append(guards, &roleGuard{bridge: b, flow: f, session: e.session})
	}
	for i, f := range b.flows {
		b.wg.Go(func() { f.run(ctx, guards[i].run) })
	}
	b.wg.Go(func() { b.measure(ctx) })
	return b, nil
}

// measure takes the samples from which rates are computed.
func (b *Bridge) measure(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			for _, f := range b.flows {
				f.sample()
			}
		case <-ctx.Done():
			return
		}
	}
}

// Status returns the present state.
func (b *Bridge) Status() bridge.Status {
	st := bridge.Status{Name: b.config.Name, NATS: bridge.Redacted(b.config.NATS)}
	for _, f := range b.flows {
		st.Flows = append(st.Flows, f.status())
	}
	st.Sum()
	return st
}

// Close ends all sessions and waits for them.
func (b *Bridge) Close() error {
	b.cancel()
	b.wg.Wait()
	return nil
}
