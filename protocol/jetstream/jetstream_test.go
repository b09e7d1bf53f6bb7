package jetstream

import (
	"encoding/json"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestAckMatchesJetStreamFormat(t *testing.T) {
	ack := Ack{Topic: "orders.eu", Partition: 2, Offset: 17, Durability: "disk"}
	const want = `{"stream":"orders_eu","seq":8796093022226,"partition":2,"offset":17,"durability":"disk"}`
	if got := string(AppendAck(nil, ack)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	ack.Duplicate = true
	const duplicate = `{"stream":"orders_eu","seq":8796093022226,"partition":2,"offset":17,"durability":"disk","duplicate":true}`
	if got := string(AppendAck(nil, ack)); got != duplicate {
		t.Errorf("got  %s\nwant %s", got, duplicate)
	}
	if top := Sequence(2047, 1<<42-2); top >= 1<<53 {
		t.Errorf("the last sequence number %d is no exact JSON number", top)
	}
	if Sequence(0, 0) != 1 || Sequence(1, 0) == Sequence(0, 0) {
		t.Error("sequence numbers do not begin at 1, or meet")
	}
	buf := make([]byte, 0, 256)
	if n := testing.AllocsPerRun(100, func() { buf = AppendAck(buf[:0], ack) }); n != 0 {
		t.Errorf("%v allocations an acknowledgement", n)
	}
}

func TestErrorCarriesJetStreamCodes(t *testing.T) {
	for _, row := range errcode.Table {
		text := AppendError(nil, Refuse(errcode.New(row.Code, `what "happened"`, "what to do")))
		var got struct {
			Error struct {
				Code        int    `json:"code"`
				ErrCode     int    `json:"err_code"`
				Description string `json:"description"`
			} `json:"error"`
		}
		if err := json.Unmarshal(text, &got); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got.Error.Code != row.HTTP || got.Error.ErrCode != row.JetStream ||
			got.Error.Description != string(row.Code)+`: what "happened"; what to do` {
			t.Errorf("%s is told as %s", row.Code, text)
		}
	}
	if r := Refuse(errcode.New("NEWER", "a", "b")); r.HTTP != 500 || r.ErrCode == 0 {
		t.Errorf("a code of another version has the numbers %d and %d", r.HTTP, r.ErrCode)
	}
}

func TestUnsupportedHeadersAreRejected(t *testing.T) {
	for name, want := range map[string]int{
		"Nats-Expected-Last-Subject-Sequence": 10003, "Nats-Expected-Stream": 0, "Nats-Expected-Last-Sequence": 0, "Nats-TTL": 10166, "Nats-Rollup": 10003,
		"Nats-Batch-Id": 10174, "Nats-Batch-Commit": 10174, "Nats-Schedule": 10188, "Nats-Schedule-Target": 10188, "Nats-Incr": 10168,
		"Nats-Msg-Id": 0, "Nats-TTL-Of-Mine": 0, "nats-ttl": 0, "X": 0, "Nats-": 0,
	} {
		r := record.Record{Headers: []record.Header{{Key: []byte("A")}, {Key: []byte(name), Value: []byte("1")}}}
		refusal, refused := ReadConditions(&r, new(Conditions))
		if refused != (want != 0) || refusal.ErrCode != want {
			t.Errorf("%s: refused %v with %d, want %d", name, refused, refusal.ErrCode, want)
		}
		if refused && (refusal.Err.Code != errcode.NotSupported || refusal.Err.Hint == "" || refusal.HTTP != 400) {
			t.Errorf("%s is refused with %+v", name, refusal)
		}
	}
}

func TestReadConditionsTakesTheFirstOfEachHeader(t *testing.T) {
	r := record.Record{Headers: []record.Header{
		{Key: []byte("Nats-Msg-Id"), Value: []byte("a")}, {Key: []byte("X"), Value: []byte("x")}, {Key: []byte("Nats-Msg-Id"), Value: []byte("b")},
		{Key: []byte("Nats-Expected-Stream"), Value: []byte("s")}, {Key: []byte("Nats-Expected-Last-Msg-Id"), Value: []byte("z")},
		{Key: []byte("Nats-Expected-Last-Sequence"), Value: []byte("7")},
	}}
	var c Conditions
	allocated := testing.AllocsPerRun(10, func() {
		if refusal, refused := ReadConditions(&r, &c); refused {
			t.Fatal(refusal.Err)
		}
	})
	next, err := c.Next()
	if string(c.ID) != "a" || string(c.Stream) != "s" || string(c.LastID) != "z" || next != 7 || err != nil || !c.Any() || !c.Expects() || allocated != 0 {
		t.Errorf("%+v, next %d, %v, %v allocations", c, next, err, allocated)
	}
	r.Headers = r.Headers[:1]
	if _, refused := ReadConditions(&r, &c); refused || !c.Any() || c.Expects() {
		t.Errorf("an id alone gives %+v", c)
	}
	r.Headers[0].Value = []byte{}
	if _, refused := ReadConditions(&r, &c); refused || c.Any() {
		t.Errorf("an empty id gives %+v", c)
	}
}

func TestExpectationsFailWithJetStreamCodes(t *testing.T) {
	failed := func(e *errcode.Error) int {
		t.Helper()
		if e == nil {
			return 0
		}
		return Refuse(e).ErrCode
	}
	c := Conditions{Stream: []byte("orders_eu")}
	for name, got := range map[string][2]int{
		"right stream":       {failed(c.CheckStream("orders.eu", 1)), 0},
		"wrong stream":       {failed(c.CheckStream("orders", 1)), 10060},
		"several partitions": {failed(c.CheckStream("orders.eu", 2)), 10003},
		"last sequence":      {failed(WrongLastSequence(3)), 10071},
		"last id":            {failed(WrongLastID()), 10070},
	} {
		if got[0] != got[1] {
			t.Errorf("%s: %d, want %d", name, got[0], got[1])
		}
	}
	for _, text := range []string{"x", "-1", "99999999999999999999"} {
		c := Conditions{LastSequence: []byte(text)}
		if _, err := c.Next(); err == nil || err.Code != errcode.BadHeaders {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestWrongRevisionHasExactlyTheTextOfJetStream(t *testing.T) {
	got := string(AppendError(nil, Refuse(WrongLastOfSubject(6))))
	if want := `{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 7"}}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
