package deadletter

import (
	"reflect"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func header(key, value string) record.Header {
	return record.Header{Key: []byte(key), Value: []byte(value)}
}

// makeLetter turns a record into a signed letter for partition 0.
func makeLetter(topic *broker.Topic, r *record.Record) {
	wrap(topic, r, []record.Header{header(group.HeaderCause, "timeout"), header(group.HeaderSource, "jobs/0@1")})
	id := sign(topic.Meta.Seal.Key, 0, r, Origin{topicID: "1", timestamp: r.Timestamp, floor: 3})
	r.Headers = append(r.Headers, header(group.HeaderID, string(id)))
}

func TestParseAcceptsOnlySignedLettersAfterTheSeal(t *testing.T) {
	for name, row := range map[string]struct {
		change     func(*record.Record)
		partition  partition.ID
		sealedFrom record.Offset
		want       bool
	}{
		"unchanged":                {want: true},
		"another partition":        {partition: 1},
		"another value":            {change: func(r *record.Record) { r.Value = []byte("x") }},
		"another key":              {change: func(r *record.Record) { r.Key = []byte("x") }},
		"another source":           {change: func(r *record.Record) { r.Headers[1].Value = []byte("jobs/0@2") }},
		"another floor":            {change: func(r *record.Record) { copy(r.Headers[2].Value, "0.1.4") }},
		"unsigned at the seal":     {change: func(r *record.Record) { r.Headers = r.Headers[:2] }, sealedFrom: 5},
		"unsigned before the seal": {change: func(r *record.Record) { r.Headers = r.Headers[:2] }, sealedFrom: 6, want: true},
		"plain record":             {change: func(r *record.Record) { r.Headers = nil }, sealedFrom: 6},
	} {
		var topic broker.Topic
		topic.Meta.Seal = group.Seal{Key: "key", From: map[partition.ID]record.Offset{0: row.sealedFrom}}
		var r record.Record
		makeLetter(&topic, &r)
		if row.change != nil {
			row.change(&r)
		}
		if _, got := Parse(&topic, row.partition, 5, &r); got != row.want {
			t.Errorf("%s: got %t, want %t", name, got, row.want)
		}
	}
}

func TestWrapShieldsHeadersAndStripRestoresThem(t *testing.T) {
	var topic broker.Topic
	topic.Set.Stream.Config.Rollups = true
	topic.Set.Stream.Config.TTLs = true
	for name, isShielded := range map[string]bool{jetstream.RollupHeader: true, jetstream.TTLHeader: true, shieldPrefix + "A": true, "A": false} {
		r := record.Record{Timestamp: 7, Headers: []record.Header{header(name, "v")}}
		makeLetter(&topic, &r)
		if got := string(r.Headers[0].Key); (got != name) != isShielded {
			t.Errorf("%s: got the header %s, want shielded=%t", name, got, isShielded)
		}
		r.Timestamp = 9
		Strip(&r)
		if want := (record.Record{Timestamp: 7, Headers: []record.Header{header(name, "v")}}); !reflect.DeepEqual(r, want) {
			t.Errorf("%s: got %v, want %v", name, r, want)
		}
	}
}

func TestMayBeOfRejectsLettersOfEarlierTopics(t *testing.T) {
	restored := catalog.Topic{ID: "2"}
	restored.Origin = "backup"
	for name, row := range map[string]struct {
		origin Origin
		topic  catalog.Topic // created at the time 5
		want   bool
	}{
		"same id":                       {Origin{topicID: "1"}, catalog.Topic{ID: "1"}, true},
		"another id":                    {Origin{topicID: "1", timestamp: 5}, catalog.Topic{ID: "2"}, false},
		"restored":                      {Origin{topicID: "1", timestamp: 5}, restored, true},
		"older than the restored topic": {Origin{topicID: "1", timestamp: 4}, restored, false},
		"no id":                         {Origin{timestamp: 5}, catalog.Topic{ID: "1"}, true},
		"no id and older":               {Origin{timestamp: 4}, catalog.Topic{ID: "1"}, false},
		"no id in a sealed topic":       {Origin{timestamp: 5}, catalog.Topic{ID: "1", Seal: group.Seal{Key: "key"}}, false},
	} {
		if got := row.origin.MayBeOf(&broker.Topic{Meta: row.topic}, 5); got != row.want {
			t.Errorf("%s: got %t, want %t", name, got, row.want)
		}
	}
}
