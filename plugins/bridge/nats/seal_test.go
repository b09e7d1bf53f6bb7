package nats

import (
	"strings"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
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
	filled := strings.Replace(path, bridging.Blank, string(bridging.AppendAddress(nil, 1, 5)), 1)
	for _, c := range []struct {
		name, topic, value, path string
		partition                trunkline.PartitionID
		offset                   trunkline.Offset
		want                     bool
	}{
		{"the record", "t", "v", filled, 1, 5, false},
		{"another value", "t", "w", filled, 1, 5, true},
		{"another topic", "u", "v", filled, 1, 5, true},
		{"another partition", "t", "v", filled, 0, 5, true},
		{"another offset", "t", "v", filled, 1, 6, true},
		{"a leader of an earlier version", "t", "v", path, 1, 5, false},
	} {
		r := &trunkline.Record{Topic: c.topic, Partition: c.partition, Offset: c.offset, Key: m.Key, Value: []byte(c.value)}
		if got := isCopy(r, c.path); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}

func TestExportGivesAReusedOffsetANewID(t *testing.T) {
	s := &exportSession{export: &export{}, states: &states{name: "house-1"}}
	topic := &exported{prefix: "t-ab", state: &bridging.Export{Digests: &bridging.Digests{Ends: []trunkline.Offset{5}, Milli: 10}}}
	idOf := func(milli int64, value string) string {
		return s.idOf(topic, &trunkline.Record{Offset: 4, Timestamp: time.UnixMilli(milli), Value: []byte(value)})
	}
	if got := idOf(10, "a"); got != "t-ab-house-1/0@4" {
		t.Errorf("a record from before the upgrade has the id %s", got)
	}
	ids := map[string]bool{idOf(10, "a"): true, idOf(11, "a"): true, idOf(11, "a"): true, idOf(11, "b"): true, idOf(12, "a"): true}
	if len(ids) != 4 {
		t.Errorf("four different records have the ids %v", ids)
	}
}

func TestExportKeepsTheIDsThatAnEarlierVersionMayHaveUsed(t *testing.T) {
	s := &exportSession{export: &export{}, states: &states{name: "house-1"}}
	for _, c := range []struct {
		name  string
		state *bridging.Export
		want  string
	}{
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
