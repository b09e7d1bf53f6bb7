package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCutBatchDropsACutBatchAndRefusesOldFormats(t *testing.T) {
	whole := record.Emptied(0, 1, 0)
	for n := range len(whole) {
		if b, _, err := cutBatch(whole[:n]); b != nil || err != nil {
			t.Errorf("%d bytes: got %v, %v", n, b, err)
		}
	}
	whole[16] = 1
	if _, _, err := cutBatch(whole); !errors.Is(err, errOldFormat) {
		t.Error(err)
	}
}

func TestTombstonesAcceptGapsOnlyWhileTheLagIsShort(t *testing.T) {
	at := func(hour int64) time.Time { return time.Unix(hour*3600, 0) }
	var ts tombstones
	for hour := range int64(10) { // the copy is always an hour behind
		ts.advance(record.Offset(hour*100), &sourceLog{end: record.Offset(hour*100 + 100)}, at(hour))
		if !ts.acceptGap(record.Offset(hour*100), 2*time.Hour, at(hour)) {
			t.Fatalf("refused in hour %d", hour)
		}
	}
	ts.advance(950, &sourceLog{end: 1200}, at(11))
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
	var s sourceTopic
	if err := s.applyTrunklineConfigs("KV_a", configs); !errors.Is(err, errStream) {
		t.Errorf("a key-value store: %v", err)
	}
	if err := s.applyTrunklineConfigs("orders", configs); err != nil || len(s.notes) != 1 {
		t.Errorf("another topic: %v, %q", err, s.notes)
	}
}
