package mirror

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// fakeStream serves JetStream's API for the stream t through a pipe. The time of a message is its sequence in seconds.
type fakeStream struct {
	retention    string
	sequences    offsets
	last         record.Offset
	unreadable   record.Offset // the stream counts this sequence, but does not return it
	omitsDeleted bool
	fieldsSum    *uint32 // of each message
	consumers    listing
	change       func(*streamInfo) // what has happened to the stream since the listing; may be nil
}

func (s *fakeStream) info() streamInfo {
	state := streamState{First: s.last + 1, Last: s.last, Messages: int64(len(s.sequences)), Consumers: len(s.consumers.Consumers)}
	if len(s.sequences) > 0 {
		state.First = s.sequences[0]
	}
	for sequence := state.First; sequence <= s.last && !s.omitsDeleted; sequence++ {
		if !slices.Contains(s.sequences, sequence) {
			state.Deleted = append(state.Deleted, sequence)
		}
	}
	config := fmt.Appendf(nil, `{"name":"t","retention":%q}`, cmp.Or(s.retention, "limits"))
	return streamInfo{Config: config, Created: time.Unix(1, 0), State: state}
}

func storedMessage(sequence record.Offset) *message {
	return &message{Message: streams.Message{Subject: "t", Seq: uint64(sequence), Time: time.Unix(int64(sequence), 0)}}
}

func (s *fakeStream) respond(api string, body []byte) any {
	var asked struct{ Seq, Offset record.Offset }
	_ = json.Unmarshal(body, &asked)
	info := s.info()
	switch strings.TrimPrefix(api, "$JS.API.") {
	case "STREAM.LIST":
		if asked.Offset == 0 {
			return listing{Total: 2, Missing: []string{"unselected"}}
		}
		return listing{Total: 2, Streams: []streamInfo{info}}
	case "CONSUMER.LIST.t":
		return s.consumers
	case "STREAM.INFO.t":
		if s.change != nil {
			s.change(&info)
		}
		return info
	}
	for _, sequence := range s.sequences {
		if sequence >= asked.Seq && sequence != s.unreadable {
			response := getResponse{Message: storedMessage(sequence)}
			response.Details.FieldsSum = s.fieldsSum
			return response
		}
	}
	return apiResponse{Error: &natsgo.APIError{ErrorCode: natsgo.JSErrCodeMessageNotFound}}
}

// serve returns when the client closes the pipe.
func (s *fakeStream) serve(conn net.Conn) {
	defer conn.Close()
	subscriptions := make(map[string]string) // ids by pattern
	fmt.Fprint(conn, "INFO {\"max_payload\":1024}\r\n")
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		switch words := strings.Fields(lines.Text()); words[0] {
		case "PING":
			fmt.Fprint(conn, "PONG\r\n")
		case "SUB":
			subscriptions[words[1]] = words[2]
		case "PUB":
			lines.Scan()
			reply := words[2]
			text, _ := json.Marshal(s.respond(words[1], lines.Bytes()))
			fmt.Fprintf(conn, "MSG %s %s %d\r\n%s\r\n", reply, subscriptions[reply[:strings.LastIndex(reply, ".")]+".*"], len(text), text)
		}
	}
}

type pipeEnd struct{ net.Conn }

func (p pipeEnd) InProcessConn() (net.Conn, error) { return p.Conn, nil }

// open returns a source that has described the stream, and an exact copy that ends at end.
func (s *fakeStream) open(t *testing.T, end record.Offset) (*jetStreamSource, *CopiedLog, *mirrortest.Server) {
	var serving sync.WaitGroup
	near, far := net.Pipe()
	serving.Go(func() { s.serve(far) })
	t.Cleanup(serving.Wait)
	conn, err := natsgo.Connect("", natsgo.InProcessServer(pipeEnd{near}), natsgo.NoReconnect(), natsgo.Timeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js := &jetStreamSource{config: &bridge.Mirror{Topics: bridge.Patterns{"t"}, Groups: bridge.Patterns{"c"}}, conn: conn, prefix: "$JS.API."}
	topics, err := js.Describe(t.Context())
	if err != nil || len(topics) != 1 || topics["t"].Err != nil {
		t.Fatalf("got %v and %v, want only stream t", topics, err)
	}
	l, server := newCopy(SourceLog{}, end)
	l.Topic.Source = topics["t"]
	l.Topic.Local.Exact = setting.Exact
	return js, l, server
}

// runInBubbles works like mirrortest.RunRows under a fake clock, because reads of a stream end after a time.
func runInBubbles[Row any](t *testing.T, rows map[string]Row, test func(*testing.T, Row)) {
	mirrortest.RunRows(t, rows, func(t *testing.T, row Row) { synctest.Test(t, func(t *testing.T) { test(t, row) }) })
}

var leaderless = &natsgo.ClusterInfo{Replicas: []*natsgo.PeerInfo{{}}}

func TestJetStreamVerifyAndContinuesCompareTheLastMessage(t *testing.T) {
	type row struct {
		stream    fakeStream // the copy ends with sequence 3
		withheld  record.Offset
		differs   bool
		want      effect
		continues bool
	}
	mirrortest.RunRows(t, map[string]row{
		"same message":     {stream: fakeStream{sequences: offsets{2, 3}, last: 3}, continues: true},
		"another message":  {stream: fakeStream{sequences: offsets{3}, last: 3}, differs: true, want: stops},
		"deleted message":  {stream: fakeStream{sequences: offsets{2, 4}, last: 4}},
		"drained queue":    {stream: fakeStream{retention: "workqueue", last: 3}, continues: true},
		"shorter stream":   {stream: fakeStream{last: 2}, want: stops},
		"withheld message": {stream: fakeStream{last: 2}, withheld: 1, want: retries},
	}, func(t *testing.T, row row) {
		js, l, server := row.stream.open(t, 3)
		l.Source().Withheld = row.withheld
		var r record.Record
		expectEffect(t, storedMessage(3).convert(&r), proceeds)
		mirrortest.Expect(t, "value is null", r.Value == nil, false)
		mirrortest.Expect(t, "timestamp", r.Timestamp, 3000)
		server.Tail.Time = r.Timestamp
		if !row.differs {
			server.Tail.Sum = mirroring.Sum(&r)
		}
		expectEffect(t, js.Verify(t.Context(), l, server.Tail), row.want)
		continues, err := l.Topic.Source.Rules.Continues(t.Context(), l.Topic)
		expectEffect(t, err, proceeds)
		mirrortest.Expect(t, "continues", continues, row.continues)
	})
}

func TestStreamInfoCheckAcceptsOnlyStreamsWithLeader(t *testing.T) {
	type row struct {
		info streamInfo
		name string
		want effect
	}
	mirrortest.RunRows(t, map[string]row{
		"stream":          {streamInfo{Created: time.Now()}, "t", proceeds},
		"no leader":       {streamInfo{Created: time.Now(), Cluster: leaderless}, "t", retries},
		"no details":      {streamInfo{Details: &streams.SourceDetails{Error: "offline"}}, "t", retries},
		"topic":           {streamInfo{Details: &streams.SourceDetails{}}, "t", refuses},
		"updated topic":   {streamInfo{Details: &streams.SourceDetails{IsStream: true}}, "t", proceeds},
		"dot in the name": {streamInfo{Created: time.Now()}, "a.b", refuses},
	}, func(t *testing.T, row row) { expectEffect(t, row.info.check(row.name), row.want) })
}

func TestApplyDetailsCountsWithheldMessagesInTheEnd(t *testing.T) {
	s := sourceStream{state: streamState{Last: 3}, details: &streams.SourceDetails{End: 5, HasOpenTransaction: true}}
	s.Logs = []SourceLog{{End: 3}}
	s.applyDetails()
	mirrortest.Expect(t, "ends", s.ends(), offsets{5})
	mirrortest.Expect(t, "reason names sequence 4", strings.Contains(s.WhyWithheld, "sequence 4 "), true)
}
