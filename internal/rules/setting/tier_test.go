package setting

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestLocalLimitsOfKafkaWaitForTiering(t *testing.T) {
	set := Defaults()
	set.Replicas = 1
	if err := set.ChangeKafka([]KafkaChange{{Name: "local.retention.ms", Value: "5000"}}, false, nil); err != nil || len(set.Ignored()) != 1 {
		t.Fatal(err, set.Ignored())
	}
	set.Tier.IsOn = true
	set.CompleteTier(Preset{"local.time": "1h", "local.bytes": "0"}, nil)
	if set.Tier != (Tier{IsOn: true, LocalTime: 5 * time.Second}) || set.SegmentTime != time.Hour || len(set.Ignored()) > 0 {
		t.Errorf("%+v", set)
	}
	if back, err := Parse(set.Text()); err != nil || back != set {
		t.Errorf("%+v comes back as %+v, %v", set, back, err)
	}
}

func TestUntieredTopicStoresNothingThatReleasesRefuse(t *testing.T) {
	set := Preset{"local.time": "1h"}.Fill(Defaults(), nil)
	if err := set.ChangeKafka([]KafkaChange{{Name: keyTier, Value: "true"}}, false, nil); err != nil {
		t.Fatal(err)
	}
	err := set.Set("tier", "off")
	text := fmt.Sprint(set.Text())
	if err != nil || strings.Contains(text, "tier") || strings.Contains(text, "local.") || strings.Contains(text, keyTier) {
		t.Error(text, err)
	}
}

func TestTieringKeepsAChosenSegmentTime(t *testing.T) {
	set := Preset{"tier": "on"}.Fill(Defaults(), []string{"segment.time"})
	if !set.Tier.IsOn || set.SegmentTime != Defaults().SegmentTime {
		t.Errorf("%+v", set)
	}
}
