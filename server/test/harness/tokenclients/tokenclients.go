// Package tokenclients runs client libraries that log in with the tokens of an identity provider, through their stock
// login handlers. Each client produces numbered records, and consumes them in a group.
package tokenclients

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The name of a client is also that of its topic and of its group. The caller creates the topics, that of NATS with one
// partition. The user needs produce and consume on topic:>, and consume on group:>.
const (
	Java      = "java"
	Franz     = "franz-go"
	Confluent = "confluent-kafka"
	NATS      = "nats-go"
	Go        = "trunkline-go"
)

// Names lists all clients.
var Names = []string{Java, Franz, Confluent, NATS, Go}

const sendPeriod = 50 * time.Millisecond

// Options have the brokers, which use no TLS, and one source of tokens.
type Options struct {
	Kafka, Client string // HOST:PORT,… of the ports for Kafka's clients and for the other clients

	TokenFile                        string
	TokenURL, ClientID, ClientSecret string // for the client credentials grant

	// Properties replace the login settings of Java or Confluent, for example with those from the manual.
	Properties map[string]string
}

// Run is a running client. It ends with the test. Each error that reaches the application fails the test.
type Run struct {
	t           testing.TB
	name        string
	options     Options
	stopSending context.CancelFunc
	tasks       sync.WaitGroup // end with the test's context

	mu              sync.Mutex // guards the remaining fields
	sent            int
	acked, consumed map[string]bool
	err             error // the first
}

// sendFunc produces a record. The client reports the outcome to its Run, possibly later.
type sendFunc func(value string)

// Check lets each client produce and consume a few records, in a subtest.
func Check(t *testing.T, o Options) {
	for _, name := range Names {
		t.Run(name, func(t *testing.T) {
			r := Start(t, name, o)
			r.AwaitMore(10)
			r.Finish()
		})
	}
}

// Start starts a client, which sends 20 records per second until Finish.
func Start(t testing.TB, name string, o Options) *Run {
	t.Helper()
	if o.Kafka == "" || o.Client == "" {
		t.Fatal("without addresses, the clients would connect to their default ports")
	}
	ctx, cancel := context.WithCancel(t.Context())
	r := &Run{t: t, name: name, options: o, stopSending: cancel, acked: map[string]bool{}, consumed: map[string]bool{}}
	starters := map[string]func() sendFunc{Java: r.startJava, Franz: r.startFranz, Confluent: r.startConfluent, NATS: r.startNATS, Go: r.startGo}
	send := starters[name]()
	t.Cleanup(r.tasks.Wait)
	prefix := fmt.Sprint(time.Now().UnixNano(), "-") // the topic may have records of an earlier run
	r.tasks.Go(func() {
		for range time.Tick(sendPeriod) {
			number, ok := r.nextNumber(ctx)
			if !ok {
				return
			}
			send(prefix + strconv.Itoa(number))
		}
	})
	return r
}

func (r *Run) nextNumber(ctx context.Context) (_ int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil {
		return 0, false
	}
	r.sent++
	return r.sent, true
}

// AwaitMore waits until the client has acknowledged and consumed n records more than it has sent so far.
func (r *Run) AwaitMore(n int) {
	r.t.Helper()
	sent, _ := r.progress()
	harness.Eventually(r.t, r.name+" consumes further records", func() bool {
		_, completed := r.progress()
		return completed >= sent+n
	})
}

// Finish stops the producer, and waits until every record is acknowledged and consumed.
func (r *Run) Finish() {
	r.t.Helper()
	r.stopSending()
	var sent, completed int
	defer func() { r.t.Logf("%s: %d of %d records are acknowledged and consumed", r.name, completed, sent) }()
	harness.Eventually(r.t, r.name+" consumes all records", func() bool {
		sent, completed = r.progress()
		return completed == sent
	})
}

// progress ends the test if the client has failed.
func (r *Run) progress() (sent, completed int) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.require(r.err)
	for value := range r.acked {
		if r.consumed[value] {
			completed++
		}
	}
	return r.sent, completed
}

// add adds a value to acked or consumed.
func (r *Run) add(set map[string]bool, value string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	set[value] = true
}

// succeeded records an error, from any goroutine.
func (r *Run) succeeded(err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil && err != nil {
		r.err = fmt.Errorf("at %s: %w", time.Now().Format(time.TimeOnly), err)
	}
	return err == nil
}

func (r *Run) require(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatalf("%s: %v", r.name, err)
	}
}
