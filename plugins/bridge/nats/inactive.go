package nats

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// rolePause is the time between two questions whether the cluster is a primary.
const rolePause = time.Second

// errInactive ends a session because the cluster is not a primary any more. It is no failure.
var errInactive = errors.New("the cluster is not a primary")

// roleGuard runs the sessions of a flow only while the cluster is a primary. The server itself refuses what a session would
// write in a fenced cluster, so the guard may be late. Only one goroutine at a time may use it.
type roleGuard struct {
	bridge  *Bridge
	flow    *flow
	session func(context.Context) error
	// outlastsFence keeps a session until the outcome of a switchover is known.
	outlastsFence bool

	client *trunkline.Client // nil: the next question connects
}

// run waits until the cluster is a primary, and then runs one session.
func (g *roleGuard) run(parent context.Context) error {
	defer g.disconnect()
	if err := g.await(parent); err != nil {
		return err
	}
	ctx, end := context.WithCancelCause(parent)
	var task sync.WaitGroup
	task.Go(func() { end(g.watch(ctx)) })
	err := g.session(ctx)
	end(nil)
	task.Wait()
	if errors.Is(context.Cause(ctx), errInactive) {
		return errInactive
	}
	if role, _ := g.ask(parent, rolePause); role.Inactive != "" { // the session may have met the fence first
		return errInactive
	}
	return err
}

func (g *roleGuard) await(ctx context.Context) error {
	for {
		role, err := g.ask(ctx, callTimeout)
		g.flow.setInactive(role.Inactive) // a server that does not answer is a failure in any role
		if err != nil || role.Inactive == "" {
			return err
		}
		g.flow.change(bridge.StateStarting)
		if err := backoff.Sleep(ctx, rolePause); err != nil {
			return err
		}
	}
}

// watch returns errInactive when the session has to end, or nil after the end of ctx.
func (g *roleGuard) watch(ctx context.Context) error {
	for backoff.Sleep(ctx, rolePause) == nil {
		role, err := g.ask(ctx, callTimeout)
		if err != nil { // the session notices by itself whether the server is away
			continue
		}
		g.flow.setInactive(role.Inactive)
		if role.Inactive != "" && !(role.IsFenced && g.outlastsFence) {
			return errInactive
		}
	}
	return nil
}

// ask requests the role of the cluster. It returns the zero value with an error.
func (g *roleGuard) ask(ctx context.Context, timeout time.Duration) (_ bridging.Restored, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if g.client == nil {
		if g.client, err = g.bridge.dialTrunkline(ctx, trunkline.WithoutRetry()); err != nil {
			return bridging.Restored{}, err
		}
	}
	role, err := (&states{client: g.client, name: g.bridge.config.Name}).restored(ctx)
	if err != nil {
		g.disconnect()
		return bridging.Restored{}, fmt.Errorf("ask whether the cluster is a primary: %w", err)
	}
	return role, nil
}

func (g *roleGuard) disconnect() {
	if g.client != nil {
		_ = g.client.Close() // it has published nothing
		g.client = nil
	}
}

// refusals has the core messages that a read-only topic has refused. Later messages wait until these are handled, so the
// producer's buffer limits their number.
type refusals struct {
	added chan struct{} // one slot

	mu       sync.Mutex
	messages []*source // guarded by mu
}

func (r *refusals) add(m *source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, m)
	wake.Raise(r.added)
}

func (r *refusals) take() (all []*source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all, r.messages = r.messages, nil
	return all
}

// outlastFence repeats the refused messages until they are stored or ctx ends, because NATS does not repeat them.
// Meanwhile, later messages wait in the subscription.
func (s *subjectSession) outlastFence(ctx context.Context, client *trunkline.Client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		_ = s.producer.Flush(ctx) // the outcome of each record is reported
		held := s.dropForCopies(ctx, client, s.refused.take())
		if len(held) == 0 {
			return
		}
		for backoff.Sleep(ctx, rolePause) == nil && s.flow.isInactive() {
		}
		for _, m := range held {
			s.copyLocked(ctx, m)
		}
	}
}

// dropForCopies drops the messages for the copies of mirrors, whose source gets them too. It returns the others.
func (s *subjectSession) dropForCopies(ctx context.Context, client *trunkline.Client, all []*source) (held []*source) {
	flow := &states{client: client, name: s.bridge.config.Name}
	mirrors := make(map[string]string) // by topic
	for _, m := range all {
		topic := s.records.topicOf(m)
		if _, isKnown := mirrors[topic]; !isKnown {
			state, _ := flow.load(ctx, topic) // without an answer, the message is repeated
			mirrors[topic] = state.Mirror
		}
		if mirrors[topic] == "" {
			held = append(held, m)
		} else {
			s.drop(fmt.Errorf("topic %s is read-only, because mirror %s copies it", topic, mirrors[topic]))
		}
	}
	return held
}
