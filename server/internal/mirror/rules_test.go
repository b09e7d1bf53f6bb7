package mirror

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

func TestCutBatchDropsACutBatchAndRefusesOldFormats(t *testing.T) {
	whole := record.Emptied(0, 1, 0)
	for n := range len(whole) {
		if b, _, err := CutBatch(whole[:n]); b != nil || err != nil {
			t.Errorf("%d bytes: got %v, %v", n, b, err)
		}
	}
	whole[16] = 1
	if _, _, err := CutBatch(whole); !errors.Is(err, errOldFormat) {
		t.Error(err)
	}
}

func TestTombstonesAcceptGapsOnlyWhileTheLagIsShort(t *testing.T) {
	at := func(hour int64) time.Time { return time.Unix(hour*3600, 0) }
	var ts Tombstones
	for hour := range int64(10) { // the copy is always an hour behind
		ts.advance(record.Offset(hour*100), &SourceLog{End: record.Offset(hour*100 + 100)}, at(hour))
		if !ts.acceptGap(record.Offset(hour*100), 2*time.Hour, at(hour)) {
			t.Fatalf("refused in hour %d", hour)
		}
	}
	ts.advance(950, &SourceLog{End: 1200}, at(11))
	if ts.acceptGap(950, 2*time.Hour, at(11)) {
		t.Error("accepted after a lag of three hours")
	}
}

func TestSpeedEstimatesFromTheShrinkingLag(t *testing.T) {
	var s speed
	for i, step := range []struct{ lag, remaining int64 }{{0, 0}, {1000, -1}, {900, 9}, {800, 8}, {2000, -1}} {
		perSecond, remaining := s.add(progress{time.Unix(int64(i), 0), int64(i) * 500, step.lag})
		if remaining != step.remaining || i > 0 && perSecond != 500 {
			t.Errorf("check %d: %v per second, %d seconds", i, perSecond, remaining)
		}
	}
}

func TestStreamsOfAnEarlierTrunklineAreRefusedOrNoted(t *testing.T) {
	configs := []kafkaConfig{{Name: probedConfig, Documentation: new("It has no effect in Trunkline.")}}
	var s kafkaTopic
	if err := s.applyTrunklineConfigs("KV_a", configs); !errors.Is(err, errStream) {
		t.Errorf("a key-value store: %v", err)
	}
	if err := s.applyTrunklineConfigs("orders", configs); err != nil || len(s.notes) != 1 {
		t.Errorf("another topic: %v, %q", err, s.notes)
	}
}

func TestHasDrainedSeparatesADrainedQueueFromARecreatedOne(t *testing.T) {
	earlier, later := time.UnixMilli(1000), time.UnixMilli(3000)
	empty, filled := mirroring.Tail{End: 5, Last: -1}, mirroring.Tail{End: 5, Last: 4, Time: 2000}
	for name, row := range map[string]struct {
		retention string
		tail      mirroring.Tail
		created   time.Time
		state     streamState
		want      bool
	}{
		"both are empty":               {"workqueue", empty, later, streamState{First: 6, Last: 5}, true},
		"new jobs":                     {"workqueue", empty, later, streamState{First: 6, Last: 7, Messages: 2}, true},
		"drained meanwhile":            {"workqueue", filled, later, streamState{First: 6, Last: 5, LastTime: time.UnixMilli(2000)}, true},
		"drained and grown":            {"workqueue", filled, earlier, streamState{First: 9, Last: 8, LastTime: later}, true},
		"an older job remains":         {"interest", filled, later, streamState{First: 2, Last: 8, Messages: 1, FirstTime: earlier, LastTime: later}, true},
		"recreated and shorter":        {"workqueue", empty, later, streamState{First: 4, Last: 3}, false},
		"recreated with earlier jobs":  {"workqueue", empty, later, streamState{First: 1, Last: 7, Messages: 7}, false},
		"recreated, the copy has jobs": {"workqueue", filled, later, streamState{First: 9, Last: 8, LastTime: later}, false},
		"no queue":                     {"limits", filled, earlier, streamState{First: 9, Last: 8}, false},
	} {
		stream, fault := streams.MirrorStream(streams.StreamConfig{Name: "S", Retention: row.retention}, streams.StreamSource{})
		if fault != nil {
			t.Fatal(fault)
		}
		s := sourceStream{stream: stream, created: row.created, state: row.state}
		if got := s.hasDrained(row.tail, ""); got != row.want {
			t.Errorf("%s: got %t", name, got)
		}
		if row.tail.Last >= 0 && s.hasDrained(row.tail, "nats://elsewhere") {
			t.Errorf("%s: a stream at another address continues the copy", name)
		}
	}
}

func TestTopicWaitsWhileItsOffsetsAreNotCopied(t *testing.T) {
	var copied Topic
	for _, row := range []struct {
		err  error
		want string
	}{{nil, answer.MirrorSynced}, {errUnanswered, answer.MirrorWaiting}, {nil, answer.MirrorSynced}} {
		copied.BeginCheck(mirroring.Copy{}, new(SourceTopic), time.Now())
		copied.FailGroups(row.err)
		if d := copied.describe(); d.State != row.want || (d.Error != "") != (row.err != nil) {
			t.Errorf("after %v: %+v", row.err, d)
		}
	}
}

func TestTopicIsNotSyncedWhileItKeepsDeletedMessages(t *testing.T) {
	var copied Topic
	for _, want := range []string{answer.MirrorCopying, answer.MirrorSynced} {
		copied.BeginCheck(mirroring.Copy{}, new(SourceTopic), time.Now())
		if want == answer.MirrorCopying {
			copied.LacksDeletions = true
		}
		if d := copied.describe(); d.State != want {
			t.Errorf("got %+v, want %s", d, want)
		}
	}
}

func TestHiddenNotesReportResourcesHiddenFromTheLogin(t *testing.T) {
	for _, row := range []struct {
		from Source
		want string
	}{
		{&kafkaSource{config: &bridge.Mirror{}}, ""},
		{&kafkaSource{config: &bridge.Mirror{User: "u"}}, "topics and groups that user u may not"},
		{&kafkaSource{config: &bridge.Mirror{TLS: &bridge.TLS{Cert: "c"}}}, "that the mirror's user may not"},
		{&jetStreamSource{config: &bridge.Mirror{NATS: "nats://u:p@h"}, isTrunkline: true}, "streams and consumers"},
		{&jetStreamSource{config: &bridge.Mirror{Creds: "c"}}, "outside the account"},
	} {
		if got := strings.Join(row.from.Visibility().notes, ""); !strings.Contains(got, row.want) || (got == "") != (row.want == "") {
			t.Errorf("got %q, want %q", got, row.want)
		}
	}
}
