// Package mirror tests mirrors that copy from real JetStream servers.
package mirror

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// client uses JetStream's API at the source or the target. A stream has the subjects that begin with its name.
type client struct {
	jetstream.JetStream
	t *testing.T
}

func newClient(t *testing.T, nc *nats.Conn) client {
	t.Helper()
	js, err := scenario.NewJetStream(nc)
	scenario.Must(t, err)
	return client{js, t}
}

func startSource(t *testing.T) (*natsd.Server, client) {
	t.Helper()
	server := natsd.Start(t)
	return server, newClient(t, server.Connect())
}

// create creates or updates a stream, and publishes the words of a text to it.
func (c client) create(config jetstream.StreamConfig, values string) jetstream.Stream {
	c.t.Helper()
	config.Subjects = []string{config.Name + ".>"}
	s, err := c.CreateOrUpdateStream(c.t.Context(), config)
	scenario.Must(c.t, err)
	c.put(config.Name, values)
	return s
}

// put publishes the words of a text. The first letter of a word is the last token of its subject.
func (c client) put(stream, values string, options ...jetstream.PublishOpt) (last *jetstream.PubAck) {
	c.t.Helper()
	for value := range strings.FieldsSeq(values) {
		var err error
		last, err = c.Publish(c.t.Context(), stream+"."+value[:1], []byte(value), options...)
		scenario.Must(c.t, err)
	}
	return last
}

func (c client) stream(name string) jetstream.Stream {
	c.t.Helper()
	s, err := c.Stream(c.t.Context(), name)
	scenario.Must(c.t, err)
	return s
}

func (c client) consumer(stream string, config jetstream.ConsumerConfig) jetstream.Consumer {
	c.t.Helper()
	consumer, err := c.CreateConsumer(c.t.Context(), stream, config)
	scenario.Must(c.t, err)
	return consumer
}

// receive checks the next values of a consumer, and acknowledges those without a question mark.
func (c client) receive(consumer jetstream.Consumer, values string) {
	c.t.Helper()
	for value := range strings.FieldsSeq(values) {
		want, staysPending := strings.CutSuffix(value, "?")
		m, err := consumer.Next(jetstream.FetchMaxWait(harness.Patience / 2))
		scenario.Must(c.t, err)
		if !expect(c.t, "the message of "+consumer.CachedInfo().Name, string(m.Data()), want) {
			return
		}
		if !staysPending {
			scenario.Must(c.t, m.DoubleAck(c.t.Context()))
		}
	}
}

// contents returns the state and all messages of a stream as text.
func (c client) contents(name string) (string, error) {
	s, err := c.Stream(c.t.Context(), name)
	if err != nil {
		return "", err
	}
	state := s.CachedInfo().State
	text := fmt.Appendf(nil, "%d messages up to %d\n", state.Msgs, state.LastSeq)
	for next := uint64(1); ; {
		m, err := s.GetMsg(c.t.Context(), next, jetstream.WithGetMsgSubject(">"))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return string(text), nil
		}
		if err != nil {
			return "", err
		}
		m.Header.Del(jetstream.TimeStampHeaer) // a direct get adds it, with nanoseconds
		text = fmt.Appendf(text, "%d %s %d %q %.40q\n", m.Sequence, m.Subject, m.Time.UnixMilli(), m.Header, m.Data)
		next = m.Sequence + 1
	}
}

func (c client) awaitSame(source client, streams ...string) {
	c.t.Helper()
	for _, name := range streams {
		testcluster.Await(c.t, name+" is copied", func() error {
			want, sourceErr := source.contents(name)
			got, err := c.contents(name)
			if err := errors.Join(sourceErr, err); err != nil || got == want {
				return err
			}
			return fmt.Errorf("the copy has %.1500s\nand the source has %.1500s", got, want)
		})
	}
}

func (c client) awaitCount(stream string, want uint64) {
	c.t.Helper()
	testcluster.Await(c.t, fmt.Sprintf("%s has %d messages", stream, want), func() error {
		s, err := c.Stream(c.t.Context(), stream)
		if err == nil && s.CachedInfo().State.Msgs != want {
			return fmt.Errorf("its state is %+v", s.CachedInfo().State)
		}
		return err
	})
}

// target is a broker with the mirror "old".
type target struct {
	client
	broker *testcluster.Broker
}

func mirrorConfig(url string) string { return fmt.Sprintf("mirrors: [{name: old, nats: %q}]\n", url) }

func startTarget(t *testing.T, config string) target {
	t.Helper()
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	scenario.Must(t, os.WriteFile(file, []byte(config), 0o600))
	return targetOf(t, testcluster.BrokerOf(t, harness.Start(t, "-c", file)))
}

func targetOf(t *testing.T, b *testcluster.Broker) target {
	t.Helper()
	return target{newClient(t, scenario.DialNATS(t, b)), b}
}

func (to target) await(what string, ok func(answer.Mirror) bool) (m answer.Mirror) {
	to.t.Helper()
	testcluster.Await(to.t, what, func() error {
		m = answer.Mirror{}
		err := to.broker.Query("MIRROR INFO old", &m)
		if err == nil && !ok(m) {
			return fmt.Errorf("the mirror is %+v", m)
		}
		return err
	})
	return m
}

// awaitSynced waits for a check that begins after the call, and finds no lag.
func (to target) awaitSynced() answer.Mirror {
	to.t.Helper()
	begin := time.Now()
	var waited time.Duration // before the request
	return to.await("the mirror is synced", func(m answer.Mirror) bool {
		isNew := m.CheckedSeconds < waited.Seconds()
		waited = time.Since(begin)
		return m.State == answer.MirrorSynced && isNew
	})
}

// awaitTopic waits until a topic has a state, and a text in its error, warnings or notes.
func (to target) awaitTopic(name, state, text string) {
	to.t.Helper()
	to.await(fmt.Sprintf("%s is %s with %q", name, state, text), func(m answer.Mirror) bool {
		return slices.ContainsFunc(m.Topics, func(t answer.MirrorTopic) bool {
			return t.Name == name && t.State == state && strings.Contains(fmt.Sprint(t.Error, t.Warnings, t.Notes), text)
		})
	})
}

func (to target) promote(options ...string) (result answer.Promotion) {
	to.t.Helper()
	begin := time.Now()
	testcluster.Await(to.t, "the mirror is promoted", func() error {
		result = answer.Promotion{}
		err := to.broker.Query(fmt.Sprintf("MIRROR PROMOTE old %s waited=%dms", strings.Join(options, " "), time.Since(begin).Milliseconds()), &result)
		if err == nil && len(result.Waiting) > 0 {
			return fmt.Errorf("it waits for %q", result.Waiting)
		}
		return err
	})
	return result
}

func expect[T comparable](t *testing.T, what string, got, want T) bool {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
	return got == want
}

// errorOf drops the result of a call.
func errorOf[T any](_ T, err error) error { return err }
