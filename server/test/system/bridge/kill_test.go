package bridge

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var (
	killMessages = flag.Int("messages", 12000, "messages that the kill test copies in each direction")
	kills        = flag.Int("kills", 9, "kills of a bridge, a server or a NATS server")
	killSeed     = flag.Uint64("seed", 0, "seed of the kill test; 0: random")
)

// killKeys is the number of keys, whose messages must stay in order.
const killKeys = 20

// The bridge and both servers are killed while messages are copied in both directions. In the end, each side must have
// every message of the other side exactly once, and in order per key.
func TestKillsLoseAndDuplicateNothing(t *testing.T) {
	seed := *killSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	t.Setenv("TRUNKLINE_TOPICS_DEFAULTS_PARTITIONS", "3")
	t.Setenv("TRUNKLINE_LOG_LEVEL", "debug")
	h := start(t, `import:
  - {stream: IN, to: in, key: "{1}", subject: "in.*"}
export:
  - {topic: out, subject: "out.{key}", jetstream: true}`)
	from, to := h.stream("IN", "in.*"), h.stream("OUT", "out.*")
	victims := []func(){
		func() { h.trunkline.KillPlugin("bridge", "house", syscall.SIGKILL) },
		func() { h.trunkline.Kill(); h.trunkline.Restart() },
		func() { h.nats.Kill(); h.nats.Restart() },
	}
	number := 0
	for round := range *kills + 1 {
		c := h.dial()
		harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
		h.signalBridge(syscall.SIGSTOP) // so that it has much to copy when the kill comes
		for end := *killMessages * (round + 1) / (*kills + 1); number < end; number++ {
			h.publishKeyed("in", number)
		}
		h.flush()
		produceKeyed(t, c, *killMessages*round/(*kills+1), number)
		h.signalBridge(syscall.SIGCONT)
		if round == *kills {
			break
		}
		<-time.After(time.Duration(random.IntN(30)) * time.Millisecond) // to meet the bridge at any point of its work
		victims[round%len(victims)]()
	}
	t.Logf("sessions that had to copy messages in flight: %d", strings.Count(h.trunkline.Stderr(), "bridge has copied what was in flight"))
	c := h.dial()
	compare(t, "import", h.streamKeys(from), h.topicKeys(c, "in", *killMessages))
	harness.Eventually(t, "everything is exported", func() bool {
		info, err := to.Info(t.Context())
		return err == nil && info.State.Msgs >= uint64(*killMessages) && h.lag(c) == 0
	})
	compare(t, "export", h.topicKeys(c, "out", *killMessages), h.streamKeys(to))
}

// isRunning reports whether all flows of the bridge copy messages.
func (h *house) isRunning(c *trunkline.Client) bool {
	b, err := c.BridgeInfo(h.t.Context(), "house")
	return err == nil && len(b.Flows) > 0 && !slices.ContainsFunc(b.Flows, func(f trunkline.BridgeFlow) bool { return f.State != "running" })
}

// signalBridge sends a signal to the process of the bridge, if it runs.
func (h *house) signalBridge(signal syscall.Signal) {
	if pid := h.trunkline.Plugin("bridge", "house"); pid != 0 {
		_ = testenv.Signal(pid, signal) // it may have ended
	}
}

func (h *house) publishKeyed(prefix string, n int) {
	h.t.Helper()
	m := &nats.Msg{Subject: fmt.Sprintf("%s.k%d", prefix, n%killKeys), Data: fmt.Appendf(nil, "%d", n)}
	if _, err := h.js.PublishMsgAsync(m); err != nil {
		h.t.Fatal(err)
	}
}

func (h *house) flush() {
	h.t.Helper()
	select {
	case <-h.js.PublishAsyncComplete():
	case <-time.After(harness.Patience):
		h.t.Fatal("JetStream acknowledges nothing")
	}
}

func produceKeyed(t *testing.T, c *trunkline.Client, from, to int) {
	t.Helper()
	p, err := c.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	for n := from; n < to; n++ {
		m := &trunkline.Message{Key: fmt.Appendf(nil, "k%d", n%killKeys), Value: fmt.Appendf(nil, "%d", n)}
		if err := p.Produce(t.Context(), "out", m, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// streamKeys returns the values of a stream by the last token of their subject.
func (h *house) streamKeys(s jetstream.Stream) map[string][]string {
	h.t.Helper()
	info, err := s.Info(h.t.Context())
	if err != nil {
		h.t.Fatal(err)
	}
	all := map[string][]string{}
	for _, m := range fetch(h.t, s, int(info.State.Msgs)) {
		key := m.Subject()[slices.Index([]byte(m.Subject()), '.')+1:]
		all[key] = append(all[key], string(m.Data()))
	}
	return all
}

// topicKeys waits until a topic has n records and returns their values by key.
func (h *house) topicKeys(c *trunkline.Client, topic string, n int) map[string][]string {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), 2*harness.Patience)
	defer cancel()
	harness.Eventually(h.t, fmt.Sprintf("%s has %d records", topic, n), func() bool {
		list, err := c.Offsets(ctx, topic)
		if err != nil {
			return false
		}
		sum := 0
		for _, p := range list {
			sum += int(p.HighWatermark)
		}
		return sum >= n
	})
	consumer, err := c.NewConsumer(ctx, []string{topic + "@earliest"}, trunkline.UntilLatest())
	if err != nil {
		h.t.Fatal(err)
	}
	defer consumer.Close()
	all := map[string][]string{}
	for r, err := range consumer.Records(ctx) {
		if err != nil {
			h.t.Fatal(err)
		}
		all[string(r.Key)] = append(all[string(r.Key)], string(r.Value))
	}
	return all
}

func (h *house) lag(c *trunkline.Client) int64 {
	lag, err := c.GroupLag(h.t.Context(), "bridge-house-out")
	if err != nil {
		return -1
	}
	return lag.Lag
}

// compare reports keys whose values differ.
func compare(t *testing.T, what string, want, got map[string][]string) {
	t.Helper()
	if len(want) != killKeys {
		t.Errorf("%s: %d keys were published", what, len(want))
	}
	for key, values := range want {
		if slices.Equal(values, got[key]) {
			continue
		}
		at := 0
		for at < min(len(values), len(got[key])) && values[at] == got[key][at] {
			at++
		}
		t.Errorf("%s: key %s has %d messages and should have %d; from %d on they are %q and should be %q", what, key, len(got[key]), len(values), at,
			got[key][at:min(at+5, len(got[key]))], values[at:min(at+5, len(values))])
	}
}
