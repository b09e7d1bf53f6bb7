//go:build linux

package service_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/monitor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// The vault has a topic, a stream, a group and a consumer, whose names and records no stranger may learn.
const (
	treasure = "treasure"
	refused  = "-ERR NOT_ALLOWED "
)

// vault is a world with data, and with the front ends on a socket.
type vault struct {
	*world
	api     *jsapi.API
	clients *text.Server
	addr    string
	reply   string // of a message that the consumer has delivered
}

// startVault returns a vault. At the end of the test it checks that nothing has changed, and that no subscriber has
// received a message.
func startVault(t *testing.T) *vault {
	v := &vault{world: start(t)}
	v.stream("", treasure, treasure)
	v.publish("secret", treasure)
	v.fails(v.createConsumer(`{"durable_name":"c","ack_policy":"explicit","ack_wait":3600000000000}`), 0)
	v.reply = v.pull("c", streams.PullRequest{Batch: 1}).expect(treasure).reply
	m, in := v.join("clerks", "secret")
	m.expect("ASSIGN secret/0@0")
	v.must(in.Leave())

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	memory := budget.New()
	memory.SetMax(1 << 30)
	v.addr, v.api = l.Addr().String(), jsapi.New(v.svc, v.streams, quiet)
	v.clients = text.NewServer(text.Options{
		Service: v.svc, JetStream: v.api, Budget: memory, Limits: line.Limits{ControlLine: 4096, Payload: 1 << 20}, Logger: quiet,
		Tuning: text.Tuning{Connections: 1000, Pending: 1 << 20, WriteDeadline: patience},
	})
	var serving sync.WaitGroup
	serving.Go(func() { _ = v.clients.Serve(l) })
	before, listener := v.snapshot(), v.subscribe("live.>")
	t.Cleanup(func() {
		_ = l.Close()
		serving.Wait()
		if after := v.snapshot(); after != before || len(listener.events) > 0 {
			t.Errorf("%d live messages were delivered, or the state has changed from\n%s to\n%s", len(listener.events), before, after)
		}
	})
	return v
}

// snapshot describes all topics and groups.
func (v *vault) snapshot() string {
	ctx := context.Background()
	list, err := v.client.Groups(ctx)
	v.must(err)
	all := []any{v.client.Topics()}
	for _, g := range list.Groups {
		info, _ := v.client.Group(ctx, g.Name)
		positions, _ := v.client.Committed(ctx, request.Committed{Name: g.Name})
		all = append(all, g.ID, g.Lag, info.Settings, positions)
	}
	text, _ := json.Marshal(all)
	return string(text)
}

// ask sends commands on a new connection, and returns all answers after INFO.
func (v *vault) ask(commands string) string {
	v.Helper()
	nc, err := net.Dial("tcp", v.addr)
	if err != nil {
		v.Fatal(err)
	}
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(nc, commands+"\r\nPING\r\nQUIT\r\n")
	all, err := io.ReadAll(nc)
	if err != nil {
		v.Fatal(err)
	}
	_, answers, _ := strings.Cut(string(all), "\r\n")
	return answers
}

// check fails unless the answers contain want, and no name or record that the request has not named.
func (v *vault) check(asked, answers, want string) {
	v.Helper()
	for _, hidden := range []string{treasure, "secret", "clerks", `"S"`, `"c"`} {
		if strings.Contains(answers, hidden) && !strings.Contains(asked, strings.Trim(hidden, `"`)) {
			v.Errorf("%q reveals %s: %s", asked, hidden, answers)
		}
	}
	if !strings.Contains(answers, want) {
		v.Errorf("%q is answered %q, want %q", asked, answers, want)
	}
}

func pub(subject, payload string) string {
	return fmt.Sprintf("PUB %s %d\r\n%s", subject, len(payload), payload)
}

func TestNoVerbReachesDataIfEverythingIsDenied(t *testing.T) {
	v := startVault(t)
	batch, fetch := batchOf("x"), `{"partitions":[{"topic":"secret"}]}`
	rows := map[string]string{
		"CONNECT {}": "+OK", "PING": "PONG", "PONG": "", "+OK": "", "-ERR": "", "INFO {}": "", "QUIT": "", "HELP": "SEND", "UNSUB 1": "+OK", "PRODUCERID": "+OK",
		"TOPIC LIST": `{"topics":[]}`, "GROUP LIST": `{"groups":[]}`, "METADATA": `"topics":[]`, "METADATA secret": `[{"name":"secret","error":"NOT_ALLOWED"}]`,
		"FETCH secret/0@0": "PART secret/0 -1 -1 NOT_ALLOWED", fmt.Sprintf("FETCH %d\r\n%s", len(fetch), fetch): "PART secret/0 -1 -1 NOT_ALLOWED",
		"ACCEPT clerks 1": "STALE_GENERATION", "COMMIT clerks 1 secret/0@1": "STALE_GENERATION", "LEAVE clerks": "STALE_GENERATION",
		`CONNECT {"lang":"go"}` + "\r\nSUB secret 1":                "Permissions Violation for Subscription",
		`CONNECT {"lang":"go"}` + "\r\n" + pub("secret", "x"):       "Permissions Violation for Publish",
		`CONNECT {"relay":true}` + "\r\nSUB secret workers 1":       refused,
		fmt.Sprintf("PRODUCE secret/0 %d\r\n%s", len(batch), batch): refused,
	}
	for _, command := range []string{
		"SEND secret x", "SEND new x", pub("secret", "x"), pub("s.a", "x"), pub("live.a", "x"), pub("_INBOX.a", "x"), pub("live.a _INBOX.a", "x"),
		"HPUB secret 12 13\r\nNATS/1.0\r\n\r\nx", pub(v.reply, "+ACK"), pub("$JS.API.STREAM.DELETE.S", ""), pub("$JS.FC.S.c.1", ""),
		"SUB secret@earliest 1", "SUB > 1", "SUB live.a 1", "SUB _INBOX.> 1", "SUB s.a@earliest 1", "SUB secret workers 1",
		"GET secret", "GET s.a", "GET missing", "OFFSETS secret", "OFFSETS s.a@earliest", "JOIN clerks secret", "COMMITTED clerks",
		"TOPIC CREATE new", "TOPIC INFO secret", "TOPIC INFO s.a", "TOPIC ALTER secret sync=never", "TOPIC ALTER __groups min.insync=1",
		"TOPIC TRIM secret/0@1", "TOPIC DELETE secret",
		"GROUP CREATE new", "GROUP INFO clerks", "GROUP LAG clerks", "GROUP ALTER clerks start=latest", "GROUP SEEK clerks secret@1",
		"GROUP REDRIVE clerks", "GROUP DELETE clerks", "GROUP DELETE clerks topic=secret", "GROUP RESTORE",
		"CLUSTER INFO", "CLUSTER ELECT secret/0 unclean=true", "CLUSTER CONFIRM", "CLUSTER MOVES", "CLUSTER CANCEL", "CLUSTER REBALANCE",
		"CLUSTER DRAIN 1", "CLUSTER UNDRAIN 1", "CLUSTER MOVE secret/0 to=1", "CLUSTER REMOVE 1", "CLUSTER RESTART-CHECK 1",
		"LOCATE secret 3\r\n1:k", "PLUGIN LIST", "PLUGIN LIST broker=1", "PLUGIN INFO storage/filelog", "PLUGIN RELOAD storage/filelog", "BRIDGE LIST", "BRIDGE INFO b",
	} {
		rows[command] = refused
	}
	for command, want := range rows {
		v.check(command, v.ask(command), want)
	}
	for _, name := range allRequests() {
		if !slices.ContainsFunc(slices.Collect(maps.Keys(rows)), func(row string) bool { return strings.HasPrefix(row+" ", name+" ") }) {
			t.Errorf("%s has no row", name)
		}
	}
}

// allRequests returns the verbs, and for those like TOPIC each of their second words.
func allRequests() (all []string) {
	for verb := line.Connect; verb.String() != "?"; verb++ {
		if second := regexp.MustCompile(`^[A-Z]+ ([A-Z|]+) …`).FindStringSubmatch(verb.Usage()); second != nil {
			for word := range strings.SplitSeq(second[1], "|") {
				all = append(all, verb.String()+" "+word)
			}
		} else if verb.Offered() {
			all = append(all, verb.String())
		}
	}
	return all
}

// The subjects of the API and the inboxes are allowed here, so that requests and answers pass.
func TestNoJetStreamRequestReachesDataIfTopicsAndGroupsAreDenied(t *testing.T) {
	v := startVault(t)
	v.allow(func(_ service.Action, on service.Resource) bool {
		return strings.HasPrefix(on.Name, "$JS.") || strings.HasPrefix(on.Name, "_INBOX.")
	})
	const denied, consumer = "NOT_ALLOWED", `{"stream_name":"S","config":{"durable_name":"d"}}`
	rows := []struct{ subject, body, want string }{
		{"INFO", "", `"storage":0,"reserved_memory":0,"reserved_storage":0,"streams":0,"consumers":0`},
		{"STREAM.NAMES", "", `"streams":[]`}, {"STREAM.LIST", "", `"streams":[]`},
		{"STREAM.CREATE.new", `{"name":"new"}`, denied}, {"STREAM.CREATE.S", `{"name":"S","subjects":["s.*"]}`, denied},
		{"STREAM.UPDATE.S", `{"name":"S","subjects":["s.*"],"max_msgs":1}`, denied}, {"STREAM.INFO.S", "", denied}, {"STREAM.INFO.missing", "", denied},
		{"STREAM.DELETE.S", "", denied}, {"STREAM.PURGE.S", "", denied}, {"STREAM.MSG.GET.S", `{"seq":1}`, denied}, {"STREAM.MSG.DELETE.S", `{"seq":1}`, denied},
		{"DIRECT.GET.S", `{"seq":1}`, denied}, {"DIRECT.GET.S.s.a", "", denied},
		{"CONSUMER.CREATE.S.d", consumer, denied}, {"CONSUMER.DURABLE.CREATE.S.d", consumer, denied}, {"CONSUMER.INFO.S.c", "", denied},
		{"CONSUMER.NAMES.S", "", denied}, {"CONSUMER.LIST.S", "", denied}, {"CONSUMER.DELETE.S.c", "", denied}, {"CONSUMER.MSG.NEXT.S.c", "1", denied},
	}
	fromAnotherBroker := v.subscribe("_INBOX.remote")
	for _, row := range rows {
		subject := "$JS.API." + row.subject
		v.check(subject, v.ask("SUB _INBOX.a 1\r\n"+pub(subject+" _INBOX.a", row.body)), row.want)
		v.api.ServeJetStream(t.Context(), 2, &jetstream.Message{Subject: []byte(subject), Reply: []byte("_INBOX.remote"), Payload: []byte(row.body)})
		answer := fromAnotherBroker.next()
		v.check(subject, answer.header+answer.text, row.want)
	}
	for _, report := range []string{"+ACK", "+TERM", "-NAK", "+NXT"} {
		v.check(v.reply, v.ask("SUB _INBOX.a 1\r\n"+pub(v.reply+" _INBOX.a", report)+"\r\n"+pub(v.reply, report)), refused)
		v.api.ServeJetStream(t.Context(), 2, &jetstream.Message{Subject: []byte(v.reply), Payload: []byte(report)})
	}

	source, err := os.ReadFile("../front/jsapi/api.go") // its table of handlers is private
	handlers := regexp.MustCompile(`(?m)^\t"([A-Z.]+)": +\{`).FindAllSubmatch(source, -1)
	if err != nil || len(handlers) == 0 {
		t.Fatalf("no handlers are found: %v", err)
	}
	for _, h := range handlers {
		if !slices.ContainsFunc(rows, func(r struct{ subject, body, want string }) bool {
			return strings.HasPrefix(r.subject+".", string(h[1])+".")
		}) {
			t.Errorf("%s has no row", h[1])
		}
	}
}

func TestNoPageButTheProbeAnswersIfEverythingIsDenied(t *testing.T) {
	v := startVault(t)
	for path, page := range (monitor.Source{Service: v.svc, JetStream: v.api, Clients: v.clients, Writes: monitor.NewWrites(), Logger: quiet}).Pages() {
		got := httptest.NewRecorder()
		page(got, httptest.NewRequest(http.MethodGet, path+"?consumers=true", nil))
		if v.check(path, got.Body.String(), ""); (got.Code == http.StatusForbidden) == (path == "/healthz") {
			t.Errorf("%s has the status %d", path, got.Code)
		}
	}
}

func TestRequestsNeedEveryResourceThatTheyReach(t *testing.T) {
	v := startVault(t)
	for _, test := range []struct {
		denied  service.Resource
		command string
	}{
		{service.Topic("S"), "GET s.a"}, {service.Topic("S"), "OFFSETS s.a@earliest"}, {service.Topic("S"), "SUB s.a@earliest 1"},
		{service.Topic("private.>"), "TOPIC CREATE tap subjects=private.>"}, {service.Topic("private.>"), "TOPIC ALTER S subjects=private.>"},
		{service.Topic("secret"), "JOIN clerks secret"}, {service.Group("clerks"), "JOIN clerks secret"},
		{service.Topic("secret"), "SUB secret workers 1"}, {service.Group("secret:workers"), "SUB secret workers 1"},
		{service.Topic("secret"), "GROUP SEEK clerks secret@1"}, {service.Group("S:c"), "GROUP SEEK clerks from=S:c"},
		{service.Topic("S"), pub("$JS.API.CONSUMER.MSG.NEXT.S.c _INBOX.a", "1")}, {service.Group("S:c"), pub("$JS.API.CONSUMER.MSG.NEXT.S.c _INBOX.a", "1")},
		{service.Group("S:c"), pub("$JS.API.CONSUMER.DELETE.S.c _INBOX.a", "")}, {service.Group("S:c"), pub(v.reply, "+ACK")},
	} {
		v.allow(func(_ service.Action, on service.Resource) bool { return on != test.denied })
		v.check(test.command, v.ask("SUB _INBOX.a 9\r\n"+test.command), "NOT_ALLOWED")
	}
}

func TestPermissionForOneSubjectDoesNotCoverItsNeighbours(t *testing.T) {
	w := start(t)
	w.createTopic("sensors", "subjects=sensor.*")
	c := w.allow(func(_ service.Action, on service.Resource) bool {
		return on.Name == "sensor.attic" || on.Name == "_INBOX.a"
	})
	for range 2 {
		w.must(w.tryPublish(c, "sensor.attic", "31").Err)
		w.refuses(w.tryPublish(c, "sensor.cellar", "8").Err, errDenied.Code)
		_, err := c.Resolve([]byte("_INBOX.a"))
		w.must(err)
		_, err = c.Resolve([]byte("_INBOX.b"))
		w.refuses(err, errDenied.Code)
	}
}

func TestTopicThatMatchesLaterIsAuthorisedThen(t *testing.T) {
	w := start(t)
	in, err := w.trySubscribe(w.allow(func(_ service.Action, on service.Resource) bool { return on.Name != "shop.private" }), "shop.*")
	w.must(err)
	w.publish("shop.private", treasure)
	in.expect(string(errDenied.Code))
	w.publish("shop.public", "open")
	in.expect("open")
}
