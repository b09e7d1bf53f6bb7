// Package bridge tests bridges between real NATS servers and real Trunkline servers.
package bridge

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// house is a NATS server, and a Trunkline server with a bridge to it.
type house struct {
	t         testing.TB
	nats      *natsd.Server
	js        jetstream.JetStream
	trunkline *harness.Server
	file      string
}

// start starts both servers. flows is the YAML of import and export.
func start(t *testing.T, flows string) *house {
	t.Helper()
	h := prepare(t, "", flows)
	h.trunkline = harness.Start(t, "-c", h.file)
	return h
}

// prepare starts only the NATS server, with the text of its configuration.
func prepare(t *testing.T, config, flows string) *house {
	t.Helper()
	h := &house{t: t, nats: natsd.StartWith(t, config), file: filepath.Join(t.TempDir(), "trunkline.yaml")}
	var err error
	if h.js, err = jetstream.New(h.nats.Connect(), jetstream.WithPublishAsyncMaxPending(1<<20)); err != nil { // so that a slow machine delays no publish
		t.Fatal(err)
	}
	h.configure(flows)
	return h
}

// run starts the Trunkline server of a prepared house, and returns a client.
func (h *house) run() *trunkline.Client {
	h.t.Helper()
	h.trunkline = harness.Start(h.t, "-c", h.file)
	return h.dial()
}

func (h *house) configure(flows string) {
	h.t.Helper()
	text := "bridges:\n  - name: house\n    nats: " + h.nats.URL + "\n" + indent(flows)
	if err := os.WriteFile(h.file, []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
}

func indent(flows string) string {
	var b strings.Builder
	for line := range strings.Lines(flows) {
		b.WriteString("    " + line)
	}
	return b.String() + "\n"
}

// stream creates a stream.
func (h *house) stream(name string, subjects ...string) jetstream.Stream {
	h.t.Helper()
	s, err := h.js.CreateStream(h.t.Context(), jetstream.StreamConfig{Name: name, Subjects: subjects})
	if err != nil {
		h.t.Fatal(err)
	}
	return s
}

// publish publishes messages with the numbers [from, to) to a stream.
func (h *house) publish(subject string, from, to int) {
	h.t.Helper()
	for i := from; i < to; i++ {
		if _, err := h.js.PublishAsync(subject, fmt.Appendf(nil, "%d", i)); err != nil {
			h.t.Fatal(err)
		}
	}
	select {
	case <-h.js.PublishAsyncComplete():
	case <-time.After(harness.Patience):
		h.t.Fatal("JetStream acknowledges nothing")
	}
}

// dial returns a client of the Trunkline server.
func (h *house) dial() *trunkline.Client {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), harness.Patience)
	defer cancel()
	c, err := trunkline.Dial(ctx, h.trunkline.Client)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = c.Close() })
	return c
}

// flow returns the status of the bridge's first flow.
func (h *house) flow(c *trunkline.Client) trunkline.BridgeFlow {
	h.t.Helper()
	b, err := c.BridgeInfo(h.t.Context(), "house")
	if err != nil {
		h.t.Fatal(err)
	}
	if len(b.Flows) == 0 {
		return trunkline.BridgeFlow{State: b.State, LastError: b.Error}
	}
	return b.Flows[0]
}

// read returns the values of n records of a topic.
func (h *house) read(c *trunkline.Client, topic string, n int) []trunkline.Record {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), harness.Patience)
	defer cancel()
	var consumer *trunkline.Consumer
	harness.Eventually(h.t, topic+" exists", func() (ok bool) {
		var err error
		consumer, err = c.NewConsumer(ctx, []string{topic + "@earliest"})
		return err == nil
	})
	defer consumer.Close()
	var all []trunkline.Record
	for len(all) < n {
		some, err := consumer.Poll(ctx, n-len(all))
		if err != nil {
			h.t.Fatalf("%s has %d of %d records: %v\n%s", topic, len(all), n, err, h.trunkline.Stderr())
		}
		all = append(all, some...)
	}
	return all
}
