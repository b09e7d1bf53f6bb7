package jsapi

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
)

func TestParseStreamRefusesUnknownFieldsByName(t *testing.T) {
	for text, want := range map[string]string{
		`{"name":"S"}`: "",
		`{"name":"S","sealed":false,"mirror":null,"sources":[],"republish":{"src":"","dest":""},"placement":{},"persist_mode":"default","a_later_field":0}`: "",
		`{"name":"S","a_later_field":1}`:                       `"a_later_field" is not offered`,
		`{"name":"S","no_ack":true}`:                           "publish without a reply subject",
		`{"name":"T"}`:                                         "does not match",
		`{"name":"S","max_age":1}`:                             "max_age",
		`{"name":"S","metadata":{"trunkline.partitions":"x"}}`: "is no number",
		`{"name":"S"`:                                          "invalid JSON",
		``:                                                     "bad request",
	} {
		_, fault := parseStream([]byte(text), "S")
		if got := description(fault); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func description(f *fault) string {
	if f == nil {
		return ""
	}
	return f.Description
}

func TestParseStreamCompletesLikeJetStream(t *testing.T) {
	c, fault := parseStream([]byte(`{"name":"S","max_age":60000000000,"max_bytes":1000,"metadata":{"trunkline.partitions":"4"}}`), "S")
	if fault != nil {
		t.Fatal(fault.Description)
	}
	if c.Subjects[0] != "S" || c.Replicas != 1 || c.MaxMsgs != -1 || c.Duplicates != int64(time.Minute) || c.Retention != retentionLimits {
		t.Errorf("%+v", c)
	}
	want := []string{"subjects=S", "retention.time=1m", "retention.bytes=250", "sync=batch", "duplicate.window=1m", "message.bytes=1MiB"}
	if got := c.settings(); strings.Join(got, " ") != strings.Join(want, " ") {
		t.Errorf("settings %q, want %q", got, want)
	}
}

func TestParseConsumerNames(t *testing.T) {
	for _, test := range []struct {
		names        []string
		config, want string
		fault        int
	}{
		{[]string{"S", "c"}, `{"durable_name":"c"}`, "c", 0},
		{[]string{"S", "c"}, `{"pause_until":"0001-01-01T00:00:00Z"}`, "c", 0},
		{[]string{"S", "c", "a", "*"}, `{"name":"c","filter_subject":"a.*"}`, "c", 0},
		{[]string{"S", "c", "b"}, `{"name":"c","filter_subject":"a.*"}`, "", 10131},
		{[]string{"S", "c"}, `{"durable_name":"d"}`, "", 10017},
		{[]string{"S"}, `{"durable_name":"c","name":"d"}`, "", 10132},
		{[]string{"S"}, `{"durable_name":"a.b"}`, "", 10103},
		{[]string{"S", "c"}, `{"ack_policy":"all"}`, "", codeInvalidConfig},
		{[]string{"S", "c"}, `{"deliver_policy":"by_start_sequence"}`, "", 10094},
		{[]string{"S", "c"}, `{"idle_heartbeat":1000000000}`, "", 10088},
		{[]string{"S", "c"}, `{"deliver_subject":"x","flow_control":true}`, "", 10108},
	} {
		_, c, fault := parseConsumer(test.names, []byte(`{"stream_name":"S","config":`+test.config+`}`))
		code := 0
		if fault != nil {
			code = fault.ErrCode
		}
		if code != test.fault || code == 0 && c.Name != test.want {
			t.Errorf("%v %s: name %q, fault %v", test.names, test.config, c.Name, description(fault))
		}
	}
}

func TestConsumerSettings(t *testing.T) {
	for config, want := range map[string]string{
		`{}`: "", `{"filter_subject":"a.*"}`: "a.*", `{"filter_subject":">"}`: "", `{"filter_subject":"a.b"}`: "a.b", `{"filter_subjects":["a.b","a.c"]}`: "a.b,a.c",
	} {
		_, c, fault := parseConsumer([]string{"S", "c"}, []byte(`{"stream_name":"S","config":`+config+`}`))
		if fault != nil {
			t.Fatal(fault.Description)
		}
		set := c.settings()
		if err := set.Check(); err != nil || set.Records.Filter != want || set.Share != group.ShareRecords {
			t.Errorf("%s: %+v, %v", config, set, err)
		}
	}
}

func TestAnswerPutsTypeAndBodyTogether(t *testing.T) {
	for want, a := range map[string]answer{
		`{"type":"io.nats.jetstream.api.v1.x_response","success":true}`:                                                         {kind: "x", Body: success{true}},
		`{"type":"io.nats.jetstream.api.v1.x_response"}`:                                                                        {kind: "x", Body: struct{}{}},
		`{"type":"io.nats.jetstream.api.v1.x_response","error":{"code":404,"err_code":10059,"description":"stream not found"}}`: {kind: "x", Error: errNoStream, Body: success{true}},
	} {
		if got, err := json.Marshal(&a); err != nil || string(got) != want {
			t.Errorf("got  %s, %v\nwant %s", got, err, want)
		}
	}
}
