// Package permissions tests the rules of users with a single server as a process, and with a cluster inside the test.
package permissions

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// scenarios are tests that share the brokers. Each uses names of its own.
var scenarios = map[string]func(*world){}

func TestPermissionsOnSingleServer(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, []string{"TRUNKLINE_HTTP_PROFILES=true"}, "--kafka", "127.0.0.1:0")
	w := run(t, brokerOf(s))
	t.Run("the CLI needs few rules", func(t *testing.T) { commandLine(w.in(t)) })
}

// TestPermissionsInCluster runs in real time, because a fake clock allows no subtests.
func TestPermissionsInCluster(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2, "http_profiles: true")
	o.Kafka = true
	c := sim.Start(t, o)
	c.SetLatency(0)
	var brokers []*broker
	for _, b := range c.Brokers {
		brokers = append(brokers, &broker{Client: b.Address, HTTP: b.HTTP, Kafka: b.Kafka, Log: b.Log, DialContext: b.DialContext})
	}
	run(t, brokers...)
}

// broker is a server as its clients see it.
type broker struct {
	Client, HTTP, Kafka string // addresses
	Log                 func() string
	DialContext         func(ctx context.Context, network, address string) (net.Conn, error)
}

// brokerOf describes a process until its next start.
func brokerOf(s *harness.Server) *broker {
	return &broker{Client: s.Client, HTTP: s.HTTP, Kafka: s.Kafka, Log: s.Stderr, DialContext: new(net.Dialer).DialContext}
}

// Dial makes a broker a dialer for nats.go.
func (b *broker) Dial(network, address string) (net.Conn, error) {
	return b.DialContext(context.Background(), network, address)
}

func run(t *testing.T, brokers ...*broker) *world {
	t.Cleanup(func() {
		for _, b := range brokers {
			if log := b.Log(); t.Failed() {
				t.Log(regexp.MustCompile(`(?m)^.*audit.*\n`).ReplaceAllString(log, ""))
			}
		}
	})
	w := secure(t, brokers...)
	t.Run("requests", func(t *testing.T) { tryRequests(w.in(t)) }) // alone, because it compares all topics
	for name, play := range scenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(w.in(t))
		})
	}
	return w
}

// world is brokers with the administrator root.
type world struct {
	*testing.T
	brokers []*broker
	at      *broker // where users connect; root uses the first broker
	root    user
	shared  *shared
}

type shared struct {
	sync.Mutex
	users map[string]user
}

// user is the zero value for a client without a login.
type user struct{ name, token string }

// secure adds the first user.
func secure(t *testing.T, brokers ...*broker) *world {
	w := &world{T: t, brokers: brokers, at: brokers[len(brokers)-1], shared: &shared{users: map[string]user{}}}
	for _, b := range brokers {
		w.eventually(b, user{}, "CLUSTER INFO", func(got string) bool { return strings.Count(got, `"state":"running"`) == len(brokers) })
	}
	var got string
	w.eventually(brokers[0], user{}, "USER ADD root admin=true token=true", func(text string) bool {
		got = text
		return !strings.Contains(got, "NOT_SUPPORTED")
	})
	w.root = user{"root", w.field(got, "new_token")}
	w.awaitRules("root", 0)
	return w
}

func (w *world) in(t *testing.T) *world {
	sub := *w
	sub.T = t
	return &sub
}

// field returns the first value with a key in JSON.
func (w *world) field(text, key string) string {
	w.Helper()
	found := regexp.MustCompile(`"` + key + `":"?([^",}]*)`).FindStringSubmatch(text)
	if found == nil {
		w.Fatalf("no %s in %s", key, text)
	}
	return found[1]
}

// with returns a user with rules such as "produce,consume topic:a" and "consume topic:a.b deny=true". Tests share it.
func (w *world) with(rules ...string) user {
	name := fmt.Sprintf("u%.6x", sha256.Sum256([]byte(strings.Join(rules, ";"))))
	w.shared.Lock()
	defer w.shared.Unlock()
	if _, ok := w.shared.users[name]; !ok {
		w.shared.users[name] = w.add(name, rules...)
	}
	return w.shared.users[name]
}

// add returns a new user.
func (w *world) add(name string, rules ...string) user {
	w.Helper()
	u := user{name, w.field(w.do("USER ADD "+name+" token=true"), "new_token")}
	w.acl("ADD", u, rules...)
	return u
}

// acl adds or deletes rules, and waits until all brokers have them.
func (w *world) acl(verb string, u user, rules ...string) {
	w.Helper()
	var commands []string
	for _, rule := range rules {
		commands = append(commands, fmt.Sprintf("ACL %s %s %s", verb, u.name, rule))
	}
	n, _ := strconv.Atoi(w.field(w.do(append(commands, "USER INFO "+u.name)...), "rules"))
	w.awaitRules(u.name, n)
}

func (w *world) awaitRules(name string, n int) {
	w.Helper()
	for _, b := range w.brokers[1:] {
		w.eventually(b, w.root, "USER INFO "+name, func(got string) bool {
			return strings.Contains(got, "DATA") && w.field(got, "rules") == strconv.Itoa(n)
		})
	}
}

// eventually repeats a command until its answer is as expected.
func (w *world) eventually(b *broker, u user, command string, ok func(string) bool) {
	w.Helper()
	harness.Eventually(w.T, command, func() bool { return ok(w.askAt(b, u, command)) })
}

var topicChange = regexp.MustCompile(`^(?:TOPIC |PUB \$JS\.API\.STREAM\.)(CREATE|DELETE)[ .](\S+)`)

// do sends commands as root, which must succeed. It waits until all brokers know of a created or deleted topic.
func (w *world) do(commands ...string) (got string) {
	w.Helper()
	c := w.dialAt(w.brokers[0], w.root)
	defer c.close()
	for _, command := range commands {
		if got += c.ask(command); strings.Contains(got, "-ERR") || strings.Contains(got, `"error":{`) {
			w.Fatalf("%q: %s", command, got)
		}
		w.awaitTopic(command)
	}
	return got
}

func (w *world) awaitTopic(command string) {
	if change := topicChange.FindStringSubmatch(command); change != nil && len(w.brokers) > 1 {
		for _, b := range w.brokers {
			w.eventually(b, w.root, "METADATA "+change[2], func(got string) bool { return strings.Contains(got, "UNKNOWN_TOPIC") == (change[1] == "DELETE") })
		}
	}
}

// ask sends commands on a new connection, and returns all answers.
func (w *world) ask(u user, commands ...string) string {
	w.Helper()
	return w.askAt(w.at, u, commands...)
}

func (w *world) askAt(b *broker, u user, commands ...string) (got string) {
	w.Helper()
	c := w.dialAt(b, u)
	defer c.close()
	for _, command := range commands {
		got += c.ask(command)
	}
	if hold := backupHold.FindStringSubmatch(got); hold != nil { // it would delay the transactions of later requests
		c.expect("BACKUP RELEASE "+hold[1], "{}")
	}
	return got
}

var backupHold = regexp.MustCompile(`"hold":"(\d+)"`)

// allowed fails unless the answers to commands contain want and no refusal.
func (w *world) allowed(u user, want string, commands ...string) string {
	w.Helper()
	got := w.ask(u, commands...)
	if !strings.Contains(got, want) || strings.Contains(got, notAllowed) {
		w.Errorf("%q: want %q, got %s", commands, want, got)
	}
	return got
}

// refused fails unless the answers to commands contain a refusal with a text.
func (w *world) refused(u user, want string, commands ...string) string {
	w.Helper()
	got := w.ask(u, commands...)
	if !strings.Contains(got, want) || !strings.Contains(got, notAllowed) {
		w.Errorf("%q: want a refusal with %q, got %s", commands, want, got)
	}
	return got
}

// lacks fails if a text contains one of the secrets.
func (w *world) lacks(text string, secrets ...string) {
	w.Helper()
	for _, secret := range secrets {
		if strings.Contains(text, secret) {
			w.Errorf("%q is in %s", secret, text)
		}
	}
}

// avoid makes users connect to a broker that does not run a group, if there is one.
func (w *world) avoid(group string) {
	if len(w.brokers) > 1 {
		runs := w.field(w.do("GROUP INFO "+group), "broker")
		w.at = w.brokers[map[string]int{"1": 1, "2": 0}[runs]]
	}
}

const notAllowed = "NOT_ALLOWED"

// conn is a connection of the text protocol. Unlike a harness.Line, it belongs to a subtest.
type conn struct {
	w  *world
	nc net.Conn
	in *bufio.Reader
}

func (w *world) connect(address string) net.Conn {
	nc, err := w.at.DialContext(w.patient(), "tcp", address)
	w.must(err)
	return nc
}

func (w *world) dial(u user) *conn { return w.dialAt(w.at, u) }

func (w *world) dialAt(b *broker, u user) *conn {
	nc := w.connect(b.Client)
	c := &conn{w, nc, bufio.NewReader(nc)}
	w.Cleanup(c.close)
	if u.token == "" {
		c.until("INFO ")
	} else {
		c.send("AUTH " + u.token)
		c.read("+OK") // after a failure, the connection ends
	}
	return c
}

func (c *conn) close() { _ = c.nc.Close() }

// send sends lines. The next read notices a failure.
func (c *conn) send(text string) { _, _ = c.nc.Write([]byte(text + "\r\n")) }

// inbox stands for a new inbox in a command. ask subscribes to it, and waits for a message or an error.
const inbox = "<inbox>"

// ask sends a command and returns all that arrives until it has been handled, or until the connection ends.
func (c *conn) ask(command string) string {
	c.w.Helper()
	sid := ""
	if strings.Contains(command, inbox) {
		sid = rand.Text()
		command = "SUB _INBOX." + sid + " " + sid + "\r\n" + strings.ReplaceAll(command, inbox, "_INBOX."+sid)
	}
	c.send(command + "\r\nPING")
	got, ended := c.read("PONG\n")
	if sid != "" && !ended && !strings.Contains(got, " "+sid+" ") && !strings.Contains(got, "-ERR") {
		got += c.until(" "+sid+" ") + c.ask("")
	}
	return got
}

// read returns the lines up to one that contains a text, or up to the end of the connection.
func (c *conn) read(want string) (got string, ended bool) {
	c.w.Helper()
	_ = c.nc.SetReadDeadline(time.Now().Add(harness.Patience))
	for {
		text, err := c.in.ReadString('\n')
		text = strings.TrimRight(text, "\r\n")
		if errors.Is(err, os.ErrDeadlineExceeded) {
			c.w.Fatalf("no %q after %s", want, got)
		}
		if text == "PING" {
			c.send("PONG")
			continue
		}
		if got += text + "\n"; err != nil || strings.Contains(text+"\n", want) {
			return got, err != nil
		}
	}
}

// until returns the lines up to one that contains a text.
func (c *conn) until(want string) string {
	c.w.Helper()
	got, ended := c.read(want)
	if ended {
		c.w.Fatalf("no %q in %s", want, got)
	}
	return got
}

// expect sends a command, and waits for a text.
func (c *conn) expect(command, want string) string {
	c.w.Helper()
	got := c.ask(command)
	if !strings.Contains(got, want) {
		got += c.until(want)
	}
	return got
}

func pub(subject, payload string) string {
	return fmt.Sprintf("PUB %s %d\r\n%s", subject, len(payload), payload)
}

// api returns a request for JetStream's API.
func api(subject, body string) string { return pub("$JS.API."+subject+" "+inbox, body) }

// consumer returns the request that creates a durable consumer. Its records are not delivered again.
func consumer(stream, name, more string) string {
	return api("CONSUMER.CREATE."+stream+"."+name,
		fmt.Sprintf(`{"stream_name":%q,"config":{"durable_name":%q,"ack_policy":"explicit","ack_wait":3600000000000%s}}`, stream, name, more))
}

// stream returns the request that creates a stream for the subjects <name>.*.
func stream(name, more string) string {
	return api("STREAM.CREATE."+name, fmt.Sprintf(`{"name":%q,"subjects":["%s.*"]%s}`, name, name, more))
}

// replyOf returns the reply subject of the first record in a text.
func (w *world) replyOf(text string) string {
	w.Helper()
	subject := regexp.MustCompile(`\$JS\.ACK\.\S+`).FindString(text)
	if subject == "" {
		w.Fatalf("no record in %s", text)
	}
	return subject
}
