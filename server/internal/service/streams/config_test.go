package streams

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func decode[T any](t *testing.T, text string) (c T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestStreamConfigRejectsUnsupportedFeatures(t *testing.T) {
	for text, want := range map[string]string{
		`{"name":"S","max_age":1}`:                             "max age",
		`{"name":"S","metadata":{"trunkline.partitions":"x"}}`: "is not a number",
		`{"name":"S","subjects":[""]}`:                         "invalid subject",
		`{"name":"S","subjects":["a,b"]}`:                      "invalid subject",
		`{"name":"S","num_replicas":-1}`:                       "negative",
		`{"name":"S","subject_delete_marker_ttl":1000000000,"allow_rollup_hdrs":true,"deny_purge":true}`: "purge permission",
	} {
		c := decode[StreamConfig](t, text)
		c.setDefaults()
		if fault := c.check(); fault == nil || !strings.Contains(fault.Description, want) {
			t.Errorf("%s: got %v, want %q", text, fault, want)
		}
	}
}

func TestStreamConfigHasTheDefaultsOfJetStream(t *testing.T) {
	c := decode[StreamConfig](t, `{"name":"S","max_age":60000000000,"max_bytes":1000,"metadata":{"trunkline.partitions":"4"}}`)
	c.setDefaults()
	if c.check() != nil || c.Subjects[0] != "S" || c.Replicas != 1 || c.MaxMsgs != -1 || c.Duplicates != int64(time.Minute) || c.Retention != retentionLimits {
		t.Errorf("%+v", c)
	}
	want := []string{"subjects=S", "retention.time=1m", "retention.bytes=250", "sync=batch", "duplicate.window=1m", "message.bytes=1MiB"}
	if got := c.settings(); !slices.Equal(got, want) {
		t.Errorf("settings %q, want %q", got, want)
	}
}

func TestSealingKeepsTheDuplicateWindowOfMaxAge(t *testing.T) {
	c := StreamConfig{Name: "S", MaxAge: int64(time.Minute), streamFlags: streamFlags{Sealed: true}}
	c.setDefaults()
	if c.MaxAge != 0 || c.Duplicates != int64(time.Minute) {
		t.Errorf("%+v", c)
	}
}

func TestNegativeValuesMeanTheDefaults(t *testing.T) {
	stream := decode[StreamConfig](t, `{"name":"S","max_msgs":-2,"max_bytes":-2,"max_msgs_per_subject":-2,"max_msg_size":-2,"max_consumers":-2}`)
	plain := StreamConfig{Name: "S"}
	stream.setDefaults()
	plain.setDefaults()
	if !sameStream(stream, plain) {
		t.Errorf("got %+v, want %+v", stream, plain)
	}
	c := decode[ConsumerConfig](t, `{"durable_name":"c","max_deliver":-2,"max_ack_pending":-2,"max_waiting":-1,"max_batch":-1,"max_expires":-1}`)
	c.replaceNegatives()
	c.setDefaults()
	if c.check() != nil || c.MaxDeliver != -1 || c.MaxAckPending != -1 || c.MaxWaiting != maxWaitingDefault || c.pullConfig != (pullConfig{}) {
		t.Errorf("%+v: %v", c, c.check())
	}
}

func TestConsumerConfigRefusesContradictions(t *testing.T) {
	for text, want := range map[string]int{
		`{"name":"a.b"}`: 10103, `{"deliver_policy":"last_per_subject"}`: 10094, `{"deliver_policy":"by_start_sequence"}`: 10094,
		`{"idle_heartbeat":1000000000}`: 10088, `{"deliver_subject":"x","flow_control":true}`: 10108,
	} {
		c := decode[ConsumerConfig](t, text)
		c.setDefaults()
		if fault := cmp.Or(checkName("S", cmp.Or(c.Name, "c")), c.check()); fault == nil || fault.ErrCode != want {
			t.Errorf("%s: got %+v, want %d", text, fault, want)
		}
	}
}

func TestConsumerSettings(t *testing.T) {
	for text, want := range map[string]string{
		`{}`: "", `{"filter_subject":"a.*"}`: "a.*", `{"filter_subject":">"}`: "",
		`{"filter_subject":"a.b"}`: "a.b", `{"filter_subjects":["a.b","a.c"]}`: "a.b,a.c",
	} {
		c := decode[ConsumerConfig](t, text)
		c.setDefaults()
		set := c.settings()
		if err := set.Check(); err != nil || c.check() != nil || set.Records.Filter != want || set.Share != group.ShareRecords {
			t.Errorf("%s: %+v, %v", text, set, err)
		}
	}
}

func TestCheckSizeRefusesAStreamThatCannotBeStored(t *testing.T) {
	large := strings.Repeat("x", 1_000_000)
	for name, row := range map[string]struct {
		config    StreamConfig
		isRefused bool
	}{
		"a long description": {StreamConfig{Description: large[:400_000]}, false},
		"description":        {StreamConfig{Description: large}, true},
		"metadata":           {StreamConfig{Metadata: map[string]string{"k": large}}, true},
		"escaped metadata":   {StreamConfig{Metadata: map[string]string{"k": strings.Repeat("\x01", 100_000)}}, true},
		"transform":          {StreamConfig{Transform: &setting.Transform{Source: ">", Destination: large + ".>"}}, true},
		"subjects":           {StreamConfig{Subjects: []string{large[:300_000]}}, true},
	} {
		row.config.Name = "S"
		fault := new(Service).checkStream(&row.config)
		if (fault != nil) != row.isRefused || fault != nil && fault.ErrCode != codeInvalidConfig {
			t.Errorf("%s: %.200v", name, fault)
		}
	}
}
