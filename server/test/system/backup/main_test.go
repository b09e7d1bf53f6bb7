// Package backup tests trunkline backup and trunkline restore with real servers.
package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// site is a server or cluster with a client and a command line.
type site struct {
	*trunkline.Client
	t       *testing.T
	url     string
	console *harness.Console
}

func connect(t *testing.T, url string, opts ...trunkline.Option) *site {
	t.Helper()
	c, err := trunkline.Dial(patient(t), url, opts...)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return &site{c, t, url, harness.NewConsole(t, url)}
}

func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Patience)
	t.Cleanup(cancel)
	return ctx
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a command, and expects an exit code and some texts in its output.
func (s *site) run(command string, code int, texts ...string) string {
	s.t.Helper()
	out, got := s.console.Run(s.t, command)
	if got != fmt.Sprint(code) {
		s.t.Fatalf("%s ends with %s, want %d:\n%s", command, got, code, out)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.t.Fatalf("%s does not print %q:\n%s", command, text, out)
		}
	}
	return out
}

// summary is the JSON of both commands.
type summary struct {
	Run, Topics, Groups, Users, Records int
	Missed                              []struct{ From, To int64 }
	Notes                               []string
}

func (s *site) summary(command string) (sum summary) {
	s.t.Helper()
	must(s.t, json.Unmarshal([]byte(s.run(command+" --json", 0)), &sum))
	return sum
}

// fill publishes records with keys and a header.
func (s *site) fill(topic string, records, size int) {
	s.t.Helper()
	p, err := s.NewProducer(trunkline.WithBatchBytes(64 << 10))
	must(s.t, err)
	messages := make([]*trunkline.Message, records)
	for i := range messages {
		messages[i] = &trunkline.Message{
			Key: fmt.Append(nil, "key", i), Value: bytes.Repeat([]byte{byte(i)}, size),
			Headers: []trunkline.Header{{Name: "n", Value: fmt.Append(nil, i)}},
		}
	}
	_, err = p.ProduceAll(patient(s.t), topic, messages...)
	must(s.t, errors.Join(err, p.Close(patient(s.t))))
}

// read returns the records of a topic by partition.
func (s *site) read(topic string) map[trunkline.PartitionID][]trunkline.Record {
	s.t.Helper()
	c, err := s.NewConsumer(patient(s.t), []string{topic + "@earliest"}, trunkline.UntilLatest())
	must(s.t, err)
	defer c.Close()
	all := make(map[trunkline.PartitionID][]trunkline.Record)
	for r, err := range c.Records(patient(s.t)) {
		must(s.t, err)
		all[r.Partition] = append(all[r.Partition], *r)
	}
	return all
}

// equals fails the test unless the topics have the same records, extents and settings, except for their replicas.
func (s *site) equals(source *site, topics ...string) {
	s.t.Helper()
	for _, topic := range topics {
		if !reflect.DeepEqual(s.read(topic), source.read(topic)) {
			s.t.Errorf("the records of %s differ", topic)
		}
		if got, want := s.shape(topic), source.shape(topic); got != want {
			s.t.Errorf("topic %s is\n%s, want\n%s", topic, got, want)
		}
	}
}

func (s *site) shape(topic string) string {
	info, err := s.TopicInfo(patient(s.t), topic)
	must(s.t, err)
	delete(info.Settings, "replicas")
	delete(info.Settings, "min.insync")
	text := fmt.Sprint(info.Settings)
	for _, p := range info.Partitions {
		text += fmt.Sprintf(" [%d, %d)", p.Start, p.HighWatermark)
	}
	return text
}

// start runs the CLI in the background.
func start(t *testing.T, args ...string) (*exec.Cmd, *bytes.Buffer) {
	cmd, out := exec.CommandContext(patient(t), harness.Binary("trunkline"), args...), new(bytes.Buffer)
	cmd.Stdout, cmd.Stderr, cmd.Env = out, out, append(os.Environ(), "XDG_CONFIG_HOME="+t.TempDir())
	must(t, cmd.Start())
	return cmd, out
}

// interrupt runs the CLI through a proxy that passes some bytes and then nothing. It kills the program once ready is true.
func interrupt(t *testing.T, server string, limit int64, ready func() bool) func(args ...string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var passed atomic.Int64
	var copies sync.WaitGroup
	pass := func(to, from net.Conn) {
		defer to.Close()
		for buf := make([]byte, 32<<10); ; {
			n, err := from.Read(buf)
			if passed.Add(int64(n)) <= limit {
				_, _ = to.Write(buf[:n])
			}
			if err != nil {
				return
			}
		}
	}
	copies.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			if upstream, err := net.Dial("tcp", server); err == nil {
				copies.Go(func() { pass(client, upstream) })
				copies.Go(func() { pass(upstream, client) })
			}
		}
	})
	return func(args ...string) {
		cmd, _ := start(t, append(args, "-s", l.Addr().String())...)
		harness.Eventually(t, "the proxy has stalled", func() bool { return passed.Load() > limit && ready() })
		must(t, cmd.Process.Kill())
		_, _ = cmd.Wait(), l.Close()
		copies.Wait()
	}
}

// api sends a request of JetStream's API, and returns the answer.
func api(t *testing.T, l *harness.Line, subject, body string) string {
	t.Helper()
	l.Send(fmt.Sprintf("PUB $JS.API.%s _INBOX.a %d\r\n%s\r\n", subject, len(body), body))
	_, payload := message(l)
	if strings.Contains(payload, `"error"`) {
		t.Fatalf("%s: %s", subject, payload)
	}
	return payload
}

// message returns the reply subject and the payload of the next message, which has one line.
func message(l *harness.Line) (reply, payload string) {
	for {
		fields := strings.Fields(l.Read())
		if len(fields) > 3 && fields[0] == "MSG" {
			return fields[3], strings.TrimSpace(l.Read())
		}
	}
}

// dialNATS returns a connection that receives the answers of api.
func dialNATS(s *harness.Server) *harness.Line {
	l := s.Dial()
	l.Send("CONNECT {\"verbose\":false}\r\nSUB _INBOX.a 1\r\n")
	return l
}
