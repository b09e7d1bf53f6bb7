package bridge

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// waits waits until the first flow reports an error with the text.
func (h *house) waits(c *trunkline.Client, text string) {
	h.t.Helper()
	last := trunkline.BridgeFlow{}
	defer func() {
		if h.t.Failed() {
			h.t.Logf("the last state was %+v", last)
		}
	}()
	harness.Eventually(h.t, "the bridge waits: "+text, func() bool {
		last = h.flow(c)
		return last.State == "waiting" && strings.Contains(last.LastError, text)
	})
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	answer, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, string(text)
}

func TestImportWaitsForStreamAndCredentials(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {stream: ORDERS, to: orders}")
	c := h.dial()
	h.waits(c, "stream ORDERS does not exist")
	h.stream("ORDERS", "orders")
	h.publish("orders", 0, 10)
	h.read(c, "orders", 10)

	h.nats.Kill()
	h.waits(c, "connection refused")
	if code, text := get(t, "http://"+h.trunkline.HTTP+"/readyz"); code != http.StatusOK {
		t.Errorf("without the NATS server, /readyz says %d %s", code, text)
	}
	console := harness.NewConsole(t, h.trunkline.Client)
	if out, code := console.Run(t, "trunkline doctor --http -"); code != "0" ||
		!strings.Contains(out, "warn  bridges     house waits, import ORDERS → orders: ") {
		t.Errorf("doctor says %s\n%s", code, out)
	}
	h.nats.User = "somebody"
	h.nats.Restart()
	h.waits(c, "Authorization Violation")
	h.nats.Kill()
	h.nats.User = ""
	h.nats.Restart()
	h.publish("orders", 10, 20)
	for i, r := range h.read(c, "orders", 20) {
		if string(r.Value) != fmt.Sprint(i) {
			t.Errorf("record %d is %q", i, r.Value)
		}
	}
}

func TestImportContinuesAfterServerHung(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {stream: ORDERS, to: orders}")
	h.stream("ORDERS", "orders")
	h.publish("orders", 0, 100)
	c := h.dial()
	h.read(c, "orders", 100)
	h.nats.Signal(syscall.SIGSTOP)
	h.waits(c, "")
	h.nats.Signal(syscall.SIGCONT)
	h.publish("orders", 100, 200)
	if all := h.read(c, "orders", 200); string(all[199].Value) != "199" {
		t.Errorf("the last record is %q", all[199].Value)
	}
}

func TestImportPreservesCoreMessageFields(t *testing.T) {
	t.Parallel()
	h := start(t, `import:
  - {subject: "sensors.*.temp", to: "temp.{1}", key: "{header.Device}"}`)
	c := h.dial()
	harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
	nc := h.nats.Connect()
	for i := range 3 {
		m := &nats.Msg{
			Subject: "sensors.kitchen.temp", Data: []byte("x"),
			Header: nats.Header{"Device": {fmt.Sprint("d", i)}, "Nats-Msg-Id": {fmt.Sprint("id", i)}},
		}
		if err := nc.PublishMsg(m); err != nil {
			t.Fatal(err)
		}
	}
	for i, r := range h.read(c, "temp.kitchen", 3) {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Name] = string(h.Value)
		}
		path := headers["Trunkline-Path"]
		delete(headers, "Trunkline-Path")
		if string(r.Key) != fmt.Sprint("d", i) || string(r.Value) != "x" || !strings.HasPrefix(path, "house-") || len(headers) != 3 ||
			headers["Device"] != fmt.Sprint("d", i) || headers["Nats-Msg-Id"] != fmt.Sprint("id", i) || headers["Nats-Subject"] != "sensors.kitchen.temp" {
			t.Errorf("record %d is %+v, path %s", i, r, path)
		}
	}
}

func TestMessagesDoNotLoopBackToTheirSource(t *testing.T) {
	t.Parallel()
	h := start(t, `import:
  - {stream: A, to: a}
export:
  - {topic: a, subject: a, jetstream: true}`)
	s := h.stream("A", "a")
	h.publish("a", 0, 100)
	c := h.dial()
	h.read(c, "a", 100)
	produce(t, c, "a", 100, 200)
	harness.Eventually(t, "all messages are copied or have returned", func() bool {
		b, err := c.BridgeInfo(t.Context(), "house")
		return err == nil && len(b.Flows) == 2 && b.Flows[0].Messages == 100 &&
			b.Flows[0].Looped == 100 && b.Flows[1].Messages == 100 && b.Flows[1].Looped == 100
	})
	info, err := s.Info(t.Context())
	if err != nil || info.State.Msgs != 200 {
		t.Errorf("the stream has %d messages, %v", info.State.Msgs, err)
	}
	h.read(c, "a", 200)
	names := map[string]bool{}
	_, text := get(t, "http://"+h.trunkline.HTTP+"/metrics")
	for line := range strings.Lines(text) {
		if name, ok := strings.CutPrefix(line, "# TYPE trunkline_bridge_"); ok {
			names[strings.Fields(name)[0]] = true
		}
	}
	for _, name := range []string{"up", "messages_total", "bytes_total", "lag_messages", "looped_total", "dropped_total"} { // these never change
		if !names[name] {
			t.Errorf("there is no metric trunkline_bridge_%s", name)
		}
	}
}

func TestHUPChangesBridges(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {stream: A, to: a}")
	h.stream("A", "a")
	h.stream("B", "b")
	h.publish("b", 0, 10)
	c := h.dial()
	h.configure("import:\n  - {stream: A, to: a}\n  - {stream: B, to: b}")
	if err := syscall.Kill(h.trunkline.PID(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	h.read(c, "b", 10)
}

func TestBridgeRunsWithoutServer(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {stream: A, to: a}")
	h.stream("A", "a")
	h.stream("B", "b")
	h.publish("b", 0, 10)
	cmd := exec.Command(harness.Binary("trunkline-server"), "bridge", "--listen", h.trunkline.Client)
	cmd.Env = append(os.Environ(), "TRUNKLINE_BRIDGES=[{name: alone, nats: "+h.nats.URL+", import: [{stream: B, to: b}]}]")
	var said strings.Builder
	cmd.Stderr = &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	h.read(h.dial(), "b", 10)
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil || !strings.Contains(said.String(), "bridge copies messages") {
		t.Errorf("%v\n%s", err, said.String())
	}
}

func TestServerEndsWithItsBridges(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {stream: A, to: a}")
	h.stream("A", "a")
	c := h.dial()
	harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
	if groups, err := c.Groups(t.Context()); !harness.InCluster() && (len(groups) > 0 || err != nil) {
		t.Errorf("a single server has the groups %v, %v", groups, err)
	}
	if code := h.trunkline.Term(); code != 0 {
		t.Errorf("the server ended with %d", code)
	}
	if said := h.trunkline.Stderr(); slices.ContainsFunc(strings.Split(said, "\n"),
		func(line string) bool { return strings.Contains(line, `"level":"ERROR"`) }) {
		t.Errorf("the server said\n%s", said)
	}
}
