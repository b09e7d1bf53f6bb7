package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// signOn is a server with the topic t, and a provider whose short-lived tokens match two users.
type signOn struct {
	*server
	t        *testing.T
	provider *oidctest.Provider
	root     *trunkline.Client
}

func startSignOn(t *testing.T) (context.Context, *signOn) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Patience)
	t.Cleanup(cancel)
	p := oidctest.Start(t)
	p.SetLifetime(8 * time.Second)
	config := fmt.Sprintf("TRUNKLINE_AUTH_OIDC=[{name: corp, issuer: %q, audience: trunkline}]", p.Issuer)
	s := &signOn{server: &server{Server: harness.StartIn(t, []string{config})}, t: t, provider: p}
	s.note()
	_, token, err := s.dial(ctx, t).AddUser(ctx, "root", trunkline.UserAdmin(true), trunkline.UserToken(true))
	s.check(err)
	s.root = s.dial(ctx, t, trunkline.WithToken(token))
	for _, name := range []string{"a", "b"} {
		_, _, err = s.root.AddUser(ctx, name, trunkline.UserAdmin(true), trunkline.UserIdentities("corp:group="+name))
		s.check(err)
	}
	s.check(s.root.CreateTopic(ctx, "t", trunkline.TopicConfig{Partitions: 1}))
	return ctx, s
}

func (s *signOn) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *signOn) token(context.Context) (string, error) {
	return s.provider.Token("robot", oidctest.Claims{"groups": []string{"a", "b"}, "padding": strings.Repeat("x", 23<<10)}), nil
}

// outlastToken repeats a step until the server has ended a login with a static token that is issued now.
func (s *signOn) outlastToken(ctx context.Context, step func()) {
	token, _ := s.token(ctx)
	c := s.dial(ctx, s.t, trunkline.WithToken(token), trunkline.WithTokenUser("a"))
	var err error
	harness.Eventually(s.t, "the token expires", func() bool {
		step()
		_, err = c.UserInfo(ctx, "")
		return err != nil
	})
	if !errors.Is(err, trunkline.ErrNotAuthenticated) || !strings.Contains(err.Error(), "the token expired at") {
		s.t.Errorf("static token: %v", err)
	}
}

// startTraffic starts each kind of reader. produce writes the next number, and finish checks that each reader has
// received each number once. If mayRejoin is set, the member may repeat the records that it has not committed.
func (s *signOn) startTraffic(ctx context.Context, c *trunkline.Client, mayRejoin bool) (produce, finish func()) {
	subscription, err := c.Subscribe(ctx, "t/0@earliest")
	s.check(err)
	consumer, err := c.NewConsumer(ctx, []string{"t/0@earliest"})
	s.check(err)
	s.check(c.CreateGroup(ctx, "g", map[string]string{"start": "earliest"}))
	member, err := c.NewGroupConsumer(ctx, "g", []string{"t"})
	s.check(err)
	producer, err := c.NewProducer()
	s.check(err)
	var sent atomic.Int64
	var readers sync.WaitGroup
	s.t.Cleanup(readers.Wait)
	for name, records := range map[string]iter.Seq2[*trunkline.Record, error]{
		"subscription": subscription.Messages(ctx), "consumer": consumer.Records(ctx), "member": member.Records(ctx),
	} {
		readers.Go(func() {
			var received int64
			for r, err := range records {
				if err == nil && len(r.Value) == 0 && received == sent.Load() {
					return
				}
				if err == nil && mayRejoin && name == "member" && int64(r.Offset) < received {
					continue
				}
				received++
				if err != nil || string(r.Value) != strconv.FormatInt(received, 10) {
					s.t.Errorf("%s, record %d: %+v, %v", name, received, r, err)
					return
				}
			}
		})
	}
	produce = func() {
		s.check(producer.Produce(ctx, "t", &trunkline.Message{Value: strconv.AppendInt(nil, sent.Add(1), 10)}, nil))
	}
	return produce, func() {
		s.check(producer.Produce(ctx, "t", &trunkline.Message{}, nil))
		s.check(producer.Flush(ctx))
		readers.Wait()
	}
}

func TestConnectionsOutliveTheirTokens(t *testing.T) {
	t.Parallel()
	ctx, s := startSignOn(t)
	c := s.dial(ctx, t, trunkline.WithTokenFunc(s.token), trunkline.WithTokenUser("b"), trunkline.WithHooks(trunkline.Hooks{
		Disconnected: func(d trunkline.Disconnected) { t.Errorf("%s: %v", d.Purpose, d.Err) },
	}))
	s.check(c.CreateTopic(ctx, "jobs", trunkline.TopicConfig{Partitions: 1}))
	s.check(c.CreateGroup(ctx, "jobs:q", map[string]string{"share": "records", "ack": "explicit"}))
	queue, err := c.NewQueueConsumer(ctx, "jobs:q")
	s.check(err)
	idle, err := c.NewConsumer(ctx, []string{"jobs@earliest"}, trunkline.WithFetchWait(30*time.Second))
	s.check(err)
	produce, finish := s.startTraffic(ctx, c, false)
	s.check(c.Transact(ctx, func(tx *trunkline.Tx) error {
		s.check(tx.Publish("jobs", &trunkline.Message{Value: make([]byte, 512<<10)}))
		s.outlastToken(ctx, produce)
		s.provider.Rotate()
		s.outlastToken(ctx, produce)
		return nil
	}, trunkline.WithTransactionTimeout(time.Minute)))
	finish()
	jobs, err := queue.Poll(ctx, 1)
	s.check(err)
	s.check(jobs[0].AckSync(ctx))
	_, err = idle.Poll(ctx, 1)
	s.check(err)
}

func TestStalledReadersOutliveTheirTokens(t *testing.T) {
	t.Parallel()
	ctx, s := startSignOn(t)
	const count = 400 // records of 100 KiB, which fill all buffers
	for range count {
		s.check(s.root.PublishFunc(ctx, "t", &trunkline.Message{Value: make([]byte, 100<<10)}, nil))
	}
	s.check(s.root.Flush(ctx))
	c := s.dial(ctx, t, trunkline.WithTokenFunc(s.token), trunkline.WithTokenUser("b"), trunkline.WithoutRetry())
	reading, err := c.Get(ctx, "t/0@0", count)
	s.check(err)
	subscription, err := c.Subscribe(ctx, "t/0@0")
	s.check(err)
	s.outlastToken(ctx, func() {})
	s.outlastToken(ctx, func() {})
	for name, records := range map[string]iter.Seq2[*trunkline.Record, error]{"get": reading.Messages(ctx), "subscription": subscription.Messages(ctx)} {
		received := 0
		var r *trunkline.Record
		for r, err = range records {
			received++
			if err != nil || received == count || int(r.Offset) != received-1 {
				break
			}
		}
		if err != nil || received != count {
			t.Errorf("%s, record %d: %v", name, received, err)
		}
	}
}

func TestConnectionsReturnAfterTheirLoginsExpire(t *testing.T) {
	t.Parallel()
	ctx, s := startSignOn(t)
	var isDown atomic.Bool
	var opened, ended atomic.Int32
	token := func(ctx context.Context) (string, error) {
		if isDown.Load() {
			return "", errors.New("the provider is down")
		}
		return s.token(ctx)
	}
	c := s.dial(ctx, t, trunkline.WithTokenFunc(token), trunkline.WithTokenUser("b"), trunkline.WithHooks(trunkline.Hooks{
		Connected:    func(trunkline.Connected) { opened.Add(1) },
		Disconnected: func(trunkline.Disconnected) { ended.Add(1) },
	}))
	produce, finish := s.startTraffic(ctx, c, true)
	const connections = 6 // client, producer, subscription, consumer, and two of the member
	harness.Eventually(t, "the logins expire", func() bool {
		produce()
		isDown.Store(opened.Load() >= connections)
		return ended.Load() >= connections
	})
	isDown.Store(false)
	finish()
}
