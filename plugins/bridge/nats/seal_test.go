package nats

import (
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
)

func TestSealFitsOnlyItsRecord(t *testing.T) {
	at := time.Unix(1, 0)
	records := &recorder{self: "house-1"}
	in := &source{subject: "a", header: natsgo.Header{headerPath: {"garden-1/S:4"}}, data: []byte("v"), time: at, stream: "S", sequence: 7}
	m := records.convert(in)
	records.seal(m, "t")
	path := headerOf(&trunkline.Record{Headers: m.Headers}, headerPath)
	if placeOf(path, "house-1") != "S:7" || !hasPassed(path, "garden-1") {
		t.Errorf("the path is %s", path)
	}
	for _, c := range []struct {
		name, topic, value string
		time               time.Time
		appendTime, want   bool
	}{
		{"the record", "t", "v", at, false, false},
		{"another value", "t", "w", at, false, true},
		{"another topic", "u", "v", at, false, true},
		{"another time", "t", "v", at.Add(time.Second), false, true},
		{"the server's time", "t", "v", at.Add(time.Second), true, false},
	} {
		if got := isCopy(&trunkline.Record{Topic: c.topic, Key: m.Key, Value: []byte(c.value), Timestamp: c.time}, path, c.appendTime); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}

func TestExportKeepsTheIDsThatAnEarlierVersionMayHaveUsed(t *testing.T) {
	s := &exportSession{export: &export{}, states: &states{name: "house-1"}}
	for _, c := range []struct {
		name  string
		state *bridging.Export
		want  string
	}{
		{"below level 7", nil, "t-ab/0@4"},
		{"before the upgrade", &bridging.Export{Ends: []trunkline.Offset{5}, EarlierEnd: 9}, "t-ab/0@4"},
		{"never in flight", &bridging.Export{Ends: []trunkline.Offset{5}, EarlierEnd: 4}, "t-ab-house-1/0@4"},
		{"after the upgrade", &bridging.Export{Ends: []trunkline.Offset{4}, EarlierEnd: 9}, "t-ab-house-1/0@4"},
		{"a new export", &bridging.Export{Ends: []trunkline.Offset{5}}, "t-ab-house-1/0@4"},
	} {
		if got := s.idOf(&exported{prefix: "t-ab", state: c.state}, &trunkline.Record{Offset: 4}); got != c.want {
			t.Errorf("%s: got %s", c.name, got)
		}
	}
}
