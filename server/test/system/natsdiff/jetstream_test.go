package natsdiff

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// steps is the number of random requests for each seed.
const steps = 80

// The differences that the manual lists. The steps avoid the first ones, or the comparison leaves them out.
const (
	removedMessages = "removed messages"
	changedFilter   = "filter changes"
	failedMessages  = "failed messages"
	redeliveryOrder = "order of redeliveries"
	lateReports     = "late acknowledgements"
	positions       = "consumer progress"
	noWait          = "requests that do not wait"
	pendingLimit    = "limit of pending messages"
	purgeBeyond     = "purge beyond the end"
	directGets      = "direct gets"
	resets          = "consumer resets"
	sources         = "sources"
	otherAdvisories = "advisories"
	invalidConfigs  = "invalid configurations"
	reportedConfigs = "reported configurations"
	queueLimits     = "limits of queues"
	restarts        = "restarts"
)

// untested are the differences in what the steps never ask for.
var untested = []string{
	"secure erasure", "stored bytes", "timestamps",
	"reserved headers", "retention policy changes", "atomic batches", "schedules", "compression", "priority groups",
}

// readDifferences returns the headings of the manual's list of differences, in lowercase.
func readDifferences(t *testing.T) map[string]bool {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/reference/nats-compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Differences from JetStream\n")
	section, _, _ = strings.Cut(section, "\n## ")
	listed := make(map[string]bool)
	for line := range strings.Lines(section) {
		if heading, ok := strings.CutPrefix(line, "### "); ok {
			listed[strings.ToLower(strings.TrimSpace(heading))] = true
		}
	}
	return listed
}

func TestManualListsTheAcceptedDifferences(t *testing.T) {
	known := append([]string{
		removedMessages, changedFilter, failedMessages, redeliveryOrder, lateReports,
		positions, noWait, pendingLimit, purgeBeyond, otherAdvisories, directGets, resets, sources, restarts, invalidConfigs, reportedConfigs,
		queueLimits,
	}, untested...)
	slices.Sort(known)
	if listed := slices.Sorted(maps.Keys(readDifferences(t))); !slices.Equal(listed, known) {
		t.Errorf("manual: %q\ntest:   %q", listed, known)
	}
}

// The test sends random requests to both servers, and compares each response and the state after it.
func TestJetStreamBehavesAlike(t *testing.T) {
	forSeeds(t, 30, func(r *run) {
		r.consumers = make(map[string]*consumer)
		r.createStream()
		for range steps {
			r.step()
			r.compareState()
		}
		r.api("STREAM.DELETE."+r.stream, nil, "success")
	})
}

// object is JSON.
type object = map[string]any

// side is the connection to one server.
type side struct {
	t          *testing.T
	nc         *nats.Conn
	advisories *nats.Subscription
	advised    []string
	pushed     map[string]*nats.Subscription // by consumer
	buckets
	replies map[string]string // reply subjects by delivery.id
	pins    map[string]string // pin ids by consumer
	// isRenumbered is set after a restart, from which on consumer sequences are not compared.
	isRenumbered bool
}

func newSide(t *testing.T, address, stream string) *side {
	s := &side{t: t, pushed: make(map[string]*nats.Subscription), replies: make(map[string]string)}
	s.pins = make(map[string]string)
	s.connect(address, stream)
	return s
}

func (s *side) connect(address, stream string) {
	s.nc = connect(s.t, address)
	s.advisories = s.subscribe("$JS.EVENT.ADVISORY.CONSUMER.*." + stream + ".*")
}

func (s *side) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *side) subscribe(subject string) *nats.Subscription {
	sub, err := s.nc.SubscribeSync(subject)
	s.check(err)
	return sub
}

func (s *side) request(subject string, header nats.Header, body []byte) *nats.Msg {
	m, err := s.nc.RequestMsg(&nats.Msg{Subject: subject, Header: header, Data: body}, *patience)
	if err != nil {
		return &nats.Msg{Data: fmt.Appendf(nil, `{"error":{"err_code":%q}}`, err)}
	}
	return m
}

// api sends a request and returns the selected fields of the answer, or its error code.
func (s *side) api(subject string, body any, fields ...string) string {
	return pick(s.request("$JS.API."+subject, nil, encode(body)).Data, fields...)
}

func (s *side) decode(subject string, answer any) {
	s.check(json.Unmarshal(s.request("$JS.API."+subject, nil, nil).Data, answer))
}

func encode(body any) []byte {
	if body == nil {
		return nil
	}
	text, _ := json.Marshal(body)
	return text
}

// decodeExactly keeps all digits of large numbers.
func decodeExactly(text []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(into)
}

// pick returns fields of a JSON object as name=value. Their names are paths with dots.
func pick(text []byte, fields ...string) string {
	var all object
	if decodeExactly(text, &all) != nil {
		return string(text)
	}
	if all["error"] != nil {
		fields = []string{"error.err_code"}
	}
	var found []string
	for _, path := range fields {
		var value any = all
		for name := range strings.SplitSeq(path, ".") {
			inner, _ := value.(object)
			value = inner[name]
		}
		found = append(found, path+"="+abridge(fmt.Sprint(value)))
	}
	return strings.Join(found, " ")
}

// delivery is a message that a consumer has sent.
type delivery struct {
	consumer             string
	seq, attempt, number uint64
}

func (d delivery) id() string { return fmt.Sprint(d.consumer, ".", d.seq, ".", d.attempt) }

// receive reads up to n messages, or up to a status. It returns the deliveries, and a text with all that is compared.
func (s *side) receive(sub *nats.Subscription, n int) (all []delivery, text string) {
	for range n {
		m, err := sub.NextMsg(*patience)
		if err != nil {
			return all, text + err.Error()
		}
		meta, err := m.Metadata()
		if err != nil {
			return all, text + "status " + m.Header.Get("Status") + " " + m.Header.Get("Description")
		}
		if id := m.Header.Get("Nats-Pin-Id"); id != "" {
			m.Header.Set("Nats-Pin-Id", fmt.Sprint("new=", id != s.pins[meta.Consumer]))
			s.pins[meta.Consumer] = id
		}
		d := delivery{meta.Consumer, meta.Sequence.Stream, meta.NumDelivered, meta.Sequence.Consumer % (1 << 40)} // without the number of resets
		if s.isRenumbered {
			d.number = 0
		}
		all, s.replies[d.id()] = append(all, d), m.Reply
		text += fmt.Sprintf("%s %q %v %+v pending=%d; ", m.Subject, m.Data, m.Header, d, meta.NumPending)
	}
	return all, text
}

// advisoryList returns all advisories so far. Without others, it leaves out the kinds that only nats-server sends.
func (s *side) advisoryList(others bool) string {
	for n, _, _ := s.advisories.Pending(); n > 0; n-- {
		m, err := s.advisories.NextMsg(*patience)
		s.check(err)
		known := strings.Contains(m.Subject, "MAX_DELIVERIES") || strings.Contains(m.Subject, "MSG_TERMINATED") && !strings.Contains(string(m.Data), "deleted")
		if known || others {
			fields := []string{"type", "stream", "consumer", "stream_seq", "deliveries", "reason"}
			if !s.isRenumbered {
				fields = append(fields, "consumer_seq")
			}
			s.advised = append(s.advised, m.Subject+" "+pick(m.Data, fields...))
		}
	}
	slices.Sort(s.advised)
	return strings.Join(s.advised, "\n")
}

// run is the sequence of one seed.
type run struct {
	*rand.Rand
	t          *testing.T
	accepts    map[string]bool
	sides      [2]*side // nats-server and this server
	history    []string
	stream     string
	config     object
	published  int
	terminated []uint64 // sequences
	removes    bool     // the steps include limits, rollups and other removals from the middle
	consumers  map[string]*consumer
	renaming   renaming
	servers    *servers
	uses       features

	messageIDs map[string]uint64 // the sequence of each id that was used; 0: nats-server has forgotten the id
}

// consumer is what the steps know of a consumer.
type consumer struct {
	config    object
	held      []delivery      // without a final acknowledgement
	due       map[uint64]bool // sequences that -NAK has made available
	delayed   map[uint64]bool
	failed    bool   // a message has exceeded max_deliver
	filtered  bool   // now or earlier
	reordered bool   // there was a -NAK or a purge
	isRewound bool   // a reset has gone to a removed message
	isAway    bool   // the subscriber of a push consumer has left
	pushed    uint64 // deliveries that were read
	expected  uint64 // deliveries that a push consumer has at least when it is idle
}

// both does the same at both servers, and returns the result.
func (r *run) both(what string, do func(*side) string) string {
	r.t.Helper()
	want, got := do(r.sides[0]), do(r.sides[1])
	if want != got {
		r.fail(what, want, got)
	}
	r.history = append(r.history, what+" -> "+want)
	return want
}

func (r *run) fail(what, want, got string) {
	r.t.Helper()
	r.skipIfOracleIsWrong()
	r.t.Fatalf("%s\nnats-server: %s\ntrunkline:   %s\nbefore it:\n%s", what, want, got, strings.Join(r.history, "\n"))
}

// api sends a request to both servers, and reports whether it has succeeded.
func (r *run) api(subject string, body any, fields ...string) bool {
	r.t.Helper()
	return !strings.HasPrefix(r.both(subject+" "+abridge(string(encode(body))), func(s *side) string { return s.api(subject, body, fields...) }), "error")
}

// converge waits until both servers report the same. Both apply some effects of a request after its answer.
func (r *run) converge(what string, read func(*side) string) {
	r.t.Helper()
	pause := time.NewTimer(0)
	defer pause.Stop()
	for begin := time.Now(); ; <-pause.C {
		want, got := read(r.sides[0]), read(r.sides[1])
		if want == got {
			return
		}
		waited := time.Since(begin)
		if waited > *patience {
			r.fail(what, want, got)
		}
		if waited > *patience/10 {
			r.skipIfOracleIsWrong()
		}
		pause.Reset(time.Millisecond + waited/4)
	}
}

func (r *run) compareState() {
	r.t.Helper()
	fields := []string{"state.last_seq", "state.consumer_count", "state.messages", "state.first_seq", "state.num_subjects", "state.num_deleted", "state.bytes"}
	r.converge("stream", func(s *side) string { return s.api("STREAM.INFO."+r.stream, nil, fields...) })
	for _, name := range slices.Sorted(maps.Keys(r.consumers)) {
		c := r.consumers[name]
		if c.config["deliver_subject"] != nil && !c.isAway {
			r.readPushed(name, c)
		}
		fields := []string{"num_pending", "num_ack_pending", "num_waiting", "push_bound"}
		if !r.sides[0].isRenumbered {
			fields = append(fields, "delivered.consumer_seq")
		}
		if !c.failed || !r.accepts[failedMessages] {
			fields = append(fields, "num_redelivered")
		}
		skips := c.filtered || c.isRewound || r.removes || r.config["retention"] == "interest"
		if !skips || !r.accepts[positions] {
			fields = append(fields, "delivered.stream_seq")
		}
		if !skips && !c.reordered || !r.accepts[positions] {
			fields = append(fields, "ack_floor.stream_seq")
			if !r.sides[0].isRenumbered {
				fields = append(fields, "ack_floor.consumer_seq")
			}
		}
		r.converge("consumer "+name, func(s *side) string { return s.api("CONSUMER.INFO."+r.stream+"."+name, nil, fields...) })
	}
	r.compareRepublished()
	r.converge("advisories", func(s *side) string { return s.advisoryList(!r.accepts[otherAdvisories]) })
}

// info returns the state of a consumer at this server.
func (r *run) info(name string) (info nats.ConsumerInfo) {
	r.sides[1].decode("CONSUMER.INFO."+r.stream+"."+name, &info)
	return info
}

func isFull(c nats.ConsumerInfo) bool {
	return c.Config.MaxAckPending > 0 && c.NumAckPending >= c.Config.MaxAckPending
}

// readPushed waits until a push consumer of this server is idle, and compares what both have sent.
func (r *run) readPushed(name string, c *consumer) {
	r.t.Helper()
	var info nats.ConsumerInfo
	r.converge("push consumer "+name, func(s *side) string {
		if s == r.sides[0] {
			return "idle"
		}
		if info = r.info(name); info.Delivered.Consumer >= c.expected && (info.NumPending == 0 || isFull(info)) {
			return "idle"
		}
		return fmt.Sprintf("%+v", info)
	})
	if n := int(info.Delivered.Consumer - c.pushed); n > 0 {
		r.take("pushed by "+name, c, func(s *side) ([]delivery, string) { return s.receive(s.pushed[name], n) })
	}
	c.pushed = info.Delivered.Consumer
}

// take compares deliveries and stores them for acknowledgements.
func (r *run) take(what string, c *consumer, receive func(*side) ([]delivery, string)) {
	r.t.Helper()
	var got []delivery
	r.both(what, func(s *side) (text string) {
		got, text = receive(s)
		return text
	})
	for _, d := range got {
		delete(c.due, d.seq)
		if c.config["ack_policy"] != "none" {
			c.held = append(c.held, d)
		}
	}
}
