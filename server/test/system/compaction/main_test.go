// Package compaction tests compacted topics with real servers.
package compaction

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// site is a server with a client and a command line, and the state that its topic t should have.
type site struct {
	*trunkline.Client
	t       *testing.T
	server  *harness.Server
	console *harness.Console
	want    map[string]string
}

// open creates the compacted topic t.
func open(t *testing.T, server *harness.Server, settings ...string) *site {
	t.Helper()
	c, err := trunkline.Dial(patient(t), server.Client)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	s := &site{c, t, server, harness.NewConsole(t, server.Client), map[string]string{}}
	s.run("trunkline topic create t --set "+strings.Join(append(settings, "cleanup=compact"), " --set "), 0)
	return s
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
func (s *site) run(command string, code int, texts ...string) {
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
}

// update gives the keys [lo, hi) a value; "" deletes them.
func (s *site) update(lo, hi int, value string, options ...trunkline.ProducerOption) {
	s.t.Helper()
	p, err := s.NewProducer(append(options, trunkline.WithBatchBytes(16<<10))...)
	must(s.t, err)
	var messages []*trunkline.Message
	for i := lo; i < hi; i++ {
		m := &trunkline.Message{Key: fmt.Append(nil, "key", i)}
		if delete(s.want, string(m.Key)); value != "" {
			m.Value, s.want[string(m.Key)] = []byte(value), value
		}
		messages = append(messages, m)
	}
	_, err = p.ProduceAll(patient(s.t), "t", messages...)
	must(s.t, errors.Join(err, p.Close(patient(s.t))))
}

// check replays the topic, compares its state, and returns the number of its records.
func (s *site) check() (records int) {
	s.t.Helper()
	c, err := s.NewConsumer(patient(s.t), []string{"t@earliest"}, trunkline.UntilLatest())
	must(s.t, err)
	defer c.Close()
	state := map[string]string{}
	for r, err := range c.Records(patient(s.t)) {
		must(s.t, err)
		if records++; r.Value == nil {
			delete(state, string(r.Key))
		} else {
			state[string(r.Key)] = string(r.Value)
		}
	}
	if !maps.Equal(state, s.want) {
		s.t.Fatalf("the topic has %d keys, which differ from the %d written ones", len(state), len(s.want))
	}
	return records
}

// compactTo runs the cleaner, and expects the state in that many records.
func (s *site) compactTo(records int) {
	s.t.Helper()
	s.run("trunkline topic compact t", 0, "compacted t from")
	if got := s.check(); got != records {
		s.t.Fatalf("the topic has %d records, want %d", got, records)
	}
}

func (s *site) page(path string) string {
	s.t.Helper()
	got, err := http.Get("http://" + s.server.HTTP + path)
	must(s.t, err)
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	must(s.t, err)
	return string(text)
}

func expect(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Fatalf("got %.3000q, want %q", got, want)
	}
}
