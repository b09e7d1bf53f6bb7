package config

import (
	"maps"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestTopicDefaultsAreReadInEveryForm(t *testing.T) {
	want := setting.Preset{"retention.time": "-1", "compact.lag": "1s", "compact.lag.max": "1h"}
	env := []string{"TRUNKLINE_TOPICS_DEFAULTS_RETENTION_TIME=-1", "TRUNKLINE_TOPICS_DEFAULTS_COMPACT_LAG=1s", "TRUNKLINE_TOPICS_DEFAULTS_COMPACT_LAG_MAX=1h"}
	shown, err := Show(nil, env, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{
		shown,
		"topics: {defaults: {retention.time: -1, compact.lag: 1s, compact.lag.max: 1h}}",
		"topics: {defaults: {retention: {time: -1}, compact: {lag: 1s, lag.max: 1h}}}",
	} {
		if c, err := load(t, file, nil, nil); err != nil || !maps.Equal(c.Topics.Defaults, want) {
			t.Errorf("%s: %v, %v", file, c.Topics.Defaults, err)
		}
	}
}

func TestTopicDefaultsRejectInvalidSettings(t *testing.T) {
	for defaults, want := range map[string]string{
		"retention.time: soon":                 "choose at least 1s",
		"retention.time: 1000":                 "has no unit",
		"retention.time: 1ms":                  "1s",
		"retention.bytes: 1GB":                 "GiB",
		"compact: {lag: {max: x}}":             "compact.lag.max",
		"retention.ms: 5":                      "use topics.defaults.retention.time",
		"subjects: a.>":                        "subjects cannot be a default",
		"replicas: 1, min.insync: 2":           "more than replicas=1",
		"cleanup: compact, retention.time: 7d": "choose cleanup=compact,delete",
		"partitioner: murmur":                  "is unknown",
		"storage: memory":                      "needs a limit",
		"storage: archive, sync: never":        "only sync=batch",
		"storage: archive, replicas: 2":        "neither compaction nor replicas",
	} {
		if _, err := load(t, "topics: {defaults: {"+defaults+"}}", nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", defaults, err, want)
		}
	}
}

func TestDefaultOfTierMayBeABoolean(t *testing.T) {
	for value, want := range map[string]string{"true": "on", "false": "off"} {
		c, err := load(t, "tier: {url: 'file:///srv'}\ntopics: {defaults: {tier: "+value+"}}", nil, nil)
		if err != nil || c.Topics.Defaults["tier"] != want {
			t.Errorf("%s: %v, %v", value, c.Topics.Defaults, err)
		}
	}
}
