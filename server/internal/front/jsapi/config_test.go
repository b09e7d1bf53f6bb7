package jsapi

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

func TestParseStreamRefusesUnknownFieldsByName(t *testing.T) {
	for text, want := range map[string]string{
		`{"name":"S"}`: "",
		`{"name":"S","sealed":false,"mirror":null,"sources":[],"republish":{"src":"","dest":""},"placement":{},"persist_mode":"default","a_later_field":0}`: "",
		`{"name":"S","a_later_field":1}`:             `"a_later_field" is not supported`,
		`{"name":"S","pedantic":true,"max_msgs":-1}`: "",
		`{"name":"S","pedantic":true,"max_msgs":-2}`: "pedantic mode",
		`{"name":"S","allow_msg_counter":true}`:      "key-value store",
		`{"name":"T"}`:                               "does not match",
		`{"name":"S"`:                                "invalid JSON",
		``:                                           "bad request",
	} {
		_, fault := parseStream([]byte(text), "S")
		if got := description(fault); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func description(f *streams.Fault) string {
	if f == nil {
		return ""
	}
	return f.Description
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

func TestAnswerCombinesTypeAndBody(t *testing.T) {
	for want, a := range map[string]answer{
		`{"type":"io.nats.jetstream.api.v1.x_response","success":true}`: {kind: "x",
			Body: success{true}},
		`{"type":"io.nats.jetstream.api.v1.x_response"}`: {kind: "x", Body: struct{}{}},
		`{"type":"io.nats.jetstream.api.v1.x_response","error":{"code":404,"err_code":10059,"description":"stream not found"}}`: {kind: "x",
			Error: streams.ErrNoStream, Body: success{true}},
	} {
		if got, err := a.encode(); err != nil || string(got) != want {
			t.Errorf("got  %s, %v\nwant %s", got, err, want)
		}
	}
}

func TestMirrorOmitsOnlyUnsupportedOptions(t *testing.T) {
	const config = `{"name":"S","compression":"s2","persist_mode":"async","first_seq":5,"placement":{"tags":["a"]}}`
	stream, omitted, fault := ParseMirroredStream([]byte(config), "S")
	if fault != nil || stream.Compression != "s2" || stream.PersistMode != "async" || strings.Join(omitted, " ") != "placement first_seq" {
		t.Errorf("%+v without %q: %v", stream, omitted, fault)
	}
	for value, want := range map[string]string{"0%": "0%", "50%": ""} {
		c, omitted, fault := ParseMirroredConsumer([]byte(`{"sample_freq":"` + value + `"}`))
		if fault != nil || c.SampleFreq != want || (len(omitted) > 0) != (want == "") {
			t.Errorf("sample_freq %s: %q without %q: %v", value, c.SampleFreq, omitted, fault)
		}
	}
}
