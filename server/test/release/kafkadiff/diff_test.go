// Package kafkadiff sends the same requests to Kafka and to Trunkline, and compares the answers.
package kafkadiff

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// script is a sequence of requests to one server, and what that has answered.
type script struct {
	*testing.T
	address string
	conn    *kafkaconn.Conn
	names   map[string]string // stand for the member ids of this server
	steps   []step
}

type step struct{ name, answer string }

// differences has the steps whose answers must differ, by the beginning of their names, with the reasons.
var differences = map[string]string{
	"ConsumerGroupHeartbeat: an unknown group": "UNKNOWN_MEMBER_ID instead of GROUP_ID_NOT_FOUND, so that the client joins again",
	"Produce: garbled gzip":                    "INVALID_RECORD instead of UNKNOWN_SERVER_ERROR; both are final",
	"ListOffsets: twice":                       "each entry of a repeated partition gets the error, and not only one",
	"EndTxn: the opposite in ends-true":        "INVALID_TXN_STATE as in earlier versions, instead of PRODUCER_FENCED",
	"DescribeTransactions: recovered":          "the state stays CompleteAbort until the next transaction, instead of Empty",
	"Fetch: session, of another connection":    "FETCH_SESSION_ID_NOT_FOUND, because a session belongs to its connection",
	"Fetch: session, no partition is left":     "the empty session stays open, so the client need not open another one",
	"Fetch: session, after a second one":       "FETCH_SESSION_ID_NOT_FOUND, because a connection has one session",
}

func TestAnswersEqualThoseOfKafka(t *testing.T) {
	kafka := kafkad.NewBroker(t, kafkad.Find(t), "auto.create.topics.enable=true", "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0",
		"transaction.state.log.num.partitions=1", "transaction.abort.timed.out.transaction.cleanup.interval.ms=200")
	client, err := kgo.NewClient(kgo.SeedBrokers(kafka.Address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	kafka.Start(t, client.Ping)
	var both [2]*script
	for i, address := range []string{kafka.Address, harness.Start(t, "--kafka", "127.0.0.1:0").Kafka} {
		s := &script{T: t, address: address, conn: kafkaconn.Dial(t, address), names: map[string]string{}}
		for _, part := range []func(*script){administer, produce, fetch, fetchByID, fetchInSessions, offsets,
			describe, commit, join, heartbeat, transact, configureGroup, closeConnections} {
			part(s)
		}
		both[i] = s
	}
	compare(t, both, differences)
}

// compare expects equal answers from Kafka and from Trunkline, except for the steps in differences.
func compare(t *testing.T, both [2]*script, differences map[string]string) {
	found := map[string]bool{}
	for i, theirs := range both[0].steps {
		ours, known := both[1].steps[i], false
		for name := range differences {
			if strings.HasPrefix(ours.name, name) {
				known, found[name] = true, found[name] || ours != theirs
			}
		}
		report := t.Errorf
		if known {
			report = t.Logf
		}
		if ours != theirs {
			report("%s\nKafka:     %s\nTrunkline: %s", ours.name, theirs.answer, ours.answer)
		}
	}
	for name := range differences {
		if !found[name] {
			t.Errorf("%q does not differ", name)
		}
	}
	t.Logf("%d answers were compared", len(both[0].steps))
}

// ask sends a request and notes its answer, without the fields in ignored.
func (s *script) ask(name string, r kmsg.Request, ignored ...string) kmsg.Response {
	s.Helper()
	s.conn.Send(r)
	return s.receive(s.conn, name, r, ignored...)
}

func (s *script) receive(c *kafkaconn.Conn, name string, r kmsg.Request, ignored ...string) kmsg.Response {
	res, err := c.Receive()
	answer := "the connection has ended"
	if err == nil {
		answer = s.show(reflect.ValueOf(res), ignored)
	} else {
		res, s.conn = r.ResponseKind(), kafkaconn.Dial(s.T, s.address)
	}
	s.steps = append(s.steps, step{fmt.Sprintf("%s: %s, version %d", kmsg.NameForKey(r.Key()), name, r.GetVersion()), answer})
	return res
}

// await repeats a request until it has no error. Kafka answers some changes before they have taken effect.
func (s *script) await(r kmsg.Request) {
	s.Helper()
	harness.Eventually(s.T, kmsg.NameForKey(r.Key())+" succeeds", func() bool { return kafkaconn.Code(s.conn.Ask(r)) == 0 })
}

// own are the fields in which any two servers differ.
var own = []string{"Version", "UnknownTags", "ErrorMessage", "ErrorRecords", "Host", "Port", "ClusterID", "ProducerID", "Documentation"}

// show returns the fields of an answer that are not zero. It sorts arrays, whose order has no meaning.
func (s *script) show(v reflect.Value, ignored []string) string {
	var parts []string
	switch v.Kind() {
	case reflect.Pointer:
		return s.show(v.Elem(), ignored)
	case reflect.String:
		return strconv.Quote(cmp.Or(s.names[v.String()], v.String()))
	case reflect.Array:
		return "an id"
	case reflect.Struct:
		for i := range v.NumField() {
			name, f := v.Type().Field(i).Name, v.Field(i)
			if !slices.Contains(own, name) && !slices.Contains(ignored, name) && !f.IsZero() && (f.Kind() != reflect.Slice || f.Len() > 0) {
				if text := s.show(f, ignored); !strings.HasSuffix(text, ":-1}") || f.Kind() != reflect.Struct { // a tagged field that is absent
					parts = append(parts, name+":"+text)
				}
			}
		}
		return "{" + strings.Join(parts, " ") + "}"
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return fmt.Sprintf("%d bytes, %08x", v.Len(), crc32.ChecksumIEEE(v.Bytes()))
		}
		for i := range v.Len() {
			parts = append(parts, s.show(v.Index(i), ignored))
		}
		slices.Sort(parts)
		return "[" + strings.Join(parts, " ") + "]"
	}
	return fmt.Sprint(v)
}

// with returns a request after a change.
func with[R kmsg.Request](r R, change func(R)) R {
	change(r)
	return r
}

// in returns a request with another version.
func in[R kmsg.Request](version int16, r R) R {
	r.SetVersion(version)
	return r
}

func closeConnections(s *script) {
	s.ask("a version that is too late", in(99, kafkaconn.Metadata("a", false)))
	s.ask("a version that is too early", in(3, kafkaconn.Fetch("a", 0, 0)))
	s.conn.Send(with(kafkaconn.Produce("missing", 0, batch(0, "x")), func(r *kmsg.ProduceRequest) { r.Acks = 0 }))
	s.ask("after a failure with acks=0", kafkaconn.Metadata("a", false))
}
