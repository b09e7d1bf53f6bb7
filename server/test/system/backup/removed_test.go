package backup

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// bucket creates the stream S, which keeps the newest message of each subject. put takes pairs such as "a=1".
func bucket(t *testing.T, server *harness.Server) (l *harness.Line, put func(pairs string)) {
	l = dialNATS(server)
	api(t, l, "STREAM.CREATE.S", `{"name":"S","subjects":["s.>"],"max_msgs_per_subject":1}`)
	return l, func(pairs string) {
		for pair := range strings.FieldsSeq(pairs) {
			l.Send(fmt.Sprintf("PUB s.%s _INBOX.a %d\r\n%s\r\n", pair[:1], len(pair), pair))
			if _, ack := message(l); strings.Contains(ack, "error") {
				t.Fatal(ack)
			}
		}
	}
}

func (s *site) expectMessages(want string) {
	s.t.Helper()
	var got []string
	for _, r := range s.read("S")[0] {
		got = append(got, fmt.Sprintf("%d:%s", r.Offset, r.Value))
	}
	if strings.Join(got, " ") != want {
		s.t.Fatalf("the stream has %v, want %s", got, want)
	}
}

func TestRemovedMessagesOfEarlierRunsStayRemoved(t *testing.T) {
	t.Parallel()
	source, other := harness.Start(t), harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, other.Client), t.TempDir()
	l, put := bucket(t, source)
	put("a=1 b=1 c=1 d=1")
	from.summary("trunkline backup " + dir)
	put("d=2 e=1")
	api(t, l, "STREAM.MSG.DELETE.S", `{"seq":2,"no_erase":true}`)
	api(t, l, "STREAM.MSG.DELETE.S", `{"seq":6,"no_erase":true}`)
	onDisk := "cat " + source.Data + "/logs/S-0/*.log | grep -ao '[a-e]=[12]' | xargs"
	from.run(onDisk, 0, "a=1 b=1 c=1 d=1 d=2 e=1")
	from.run("trunkline topic compact S && "+onDisk, 0, "a=1 c=1 d=2")
	if sum := from.summary("trunkline backup " + dir); sum.Records != 2 || len(sum.Notes) > 0 {
		t.Errorf("the second run is %+v", sum)
	}
	from.run("head -c 12 "+dir+"/runs/000002.json", 0, `{"format":5`)
	to.run("trunkline restore "+dir, 0)
	to.expectMessages("0:a=1 2:c=1 4:d=2")
	if info := api(t, dialNATS(other), "STREAM.INFO.S", ""); !strings.Contains(info, `"messages":3,`) || !strings.Contains(info, `"last_seq":6,`) {
		t.Errorf("the restored stream is %s", info)
	}
	to.run("trunkline topic rm S && trunkline restore --run 1 "+dir, 0)
	to.expectMessages("0:a=1 1:b=1 2:c=1 3:d=1")
}

func TestRollupsFromBeforeTheyWereAllowedRemoveNothing(t *testing.T) {
	t.Parallel()
	source, other := harness.Start(t), harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, other.Client), t.TempDir()
	l := dialNATS(source)
	api(t, l, "STREAM.CREATE.S", `{"name":"S","subjects":["s.>"]}`)
	write := func(s *site, value, subject, rollup string) {
		s.write(value, "Nats-Subject:"+subject, "Nats-Rollup:"+rollup)
	}
	write(from, "a1", "s.a", "all")
	write(from, "a2", "s.a", "all")
	api(t, l, "STREAM.UPDATE.S", `{"name":"S","subjects":["s.>"],"allow_rollup_hdrs":true}`)
	write(from, "b1", "s.b", "sub")
	write(from, "b2", "s.b", "sub")
	from.expectMessages("0:a1 1:a2 3:b2")
	from.summary("trunkline backup " + dir)
	to.run("trunkline restore "+dir, 0)
	to.expectMessages("0:a1 1:a2 3:b2")
	other.Kill()
	other.Restart()
	to = connect(t, other.Client)
	write(to, "b3", "s.b", "sub")
	to.expectMessages("0:a1 1:a2 4:b3")
}

// write adds a message with headers to the stream S. Whole batches get past the checks of a publish.
func (s *site) write(value string, headers ...string) {
	m := &trunkline.Message{Value: []byte(value)}
	for _, h := range headers {
		name, text, _ := strings.Cut(h, ":")
		m.Headers = append(m.Headers, trunkline.Header{Name: name, Value: []byte(text)})
	}
	p, err := s.NewProducer()
	must(s.t, err)
	_, err = p.ProduceAll(patient(s.t), "S", m)
	must(s.t, errors.Join(err, p.Close(patient(s.t))))
}

// The stream goes from a single server into the cluster, and from each of its brokers into another server.
func keepMessageWithEarlyTTL(t *testing.T, c *testcluster.Cluster) {
	copyTo := func(from *site, address string) *site {
		from.write("b", "Nats-TTL:1s")
		to, dir := connect(t, address), t.TempDir()
		from.summary("trunkline backup " + dir)
		to.run("trunkline restore --topic S "+dir, 0)
		harness.Eventually(t, "b expires", func() bool { return len(to.read("S")[0]) < 2 })
		to.expectMessages("0:a")
		return to
	}
	single := harness.Start(t)
	from, l := connect(t, single.Client), dialNATS(single)
	api(t, l, "STREAM.CREATE.S", `{"name":"S","subjects":["s.>"]}`)
	from.write("a", "Nats-TTL:1s")
	api(t, l, "STREAM.UPDATE.S", `{"name":"S","subjects":["s.>"],"allow_msg_ttl":true}`)
	cluster := copyTo(from, c.URL())
	for _, b := range c.Brokers {
		from.run("trunkline topic rm S", 0)
		copyTo(connect(t, b.Address), single.Client)
	}
	cluster.run("trunkline topic rm S", 0)
}

func TestMessageThatIsReplacedDuringARunLeavesNoSubjectOut(t *testing.T) {
	for name, c := range map[string]struct{ pairs, command, want string }{
		"hidden":  {"b=2", "true", "0:a=1 1:b=1 2:c=1"},
		"cleaned": {"b=2", "trunkline topic compact S", "0:a=1 2:c=1 3:b=2"},
		"trimmed": {"a=2", "trunkline topic trim S/0@1", "1:b=1 2:c=1 3:a=2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			source := harness.Start(t)
			from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
			_, put := bucket(t, source)
			put("a=1 b=1 c=1")
			from.run("trunkline backup "+dir+" -s "+intercept(t, source.Client, "BACKUP READ", func() bool {
				put(c.pairs)
				from.run(c.command, 0)
				return false
			}), 0)
			to.run("trunkline restore "+dir, 0)
			to.expectMessages(c.want)
		})
	}
}
