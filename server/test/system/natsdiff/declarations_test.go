package natsdiff

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// The test creates and updates a stream and its consumers, with one unusual value in each request. Both servers must
// refuse the same requests, and report the same configurations, also after a restart. The stream has no messages, so
// short times are harmless.
func TestDeclarationsBehaveAlike(t *testing.T) {
	forSeeds(t, 12, func(r *run) {
		declared := make(map[string]object) // accepted configurations by consumer, and under "" that of the stream
		for range steps {
			name := oneOf(r, "c", "d")
			switch n := r.IntN(100); {
			case declared[""] == nil || n < 35:
				r.declareStream(declared)
			case n < 38:
				r.api("STREAM.DELETE."+r.stream, nil, "success")
				clear(declared)
			case n < 41 && r.uses.restarts && !(declared[""]["sealed"] == true && r.accepts[reportedConfigs]) && !r.restartAppliesLimits():
				r.restart()
			case n < 55:
				r.api("CONSUMER.DELETE."+r.stream+"."+name, nil, "success")
				delete(declared, name)
			default:
				r.declareConsumer(name, declared)
			}
			r.compareConfig("STREAM.INFO." + r.stream)
			r.compareConfig("CONSUMER.INFO." + r.stream + ".c")
			r.compareConfig("CONSUMER.INFO." + r.stream + ".d")
		}
		r.api("STREAM.DELETE."+r.stream, nil, "success")
	})
}

var (
	counts = []any{math.MinInt64, -2, -1, 0, 1, 2, 100_001, 9_999_999, math.MaxInt32, math.MaxInt64}
	times  = []any{-never, -1, 0, 1, time.Millisecond, 100*time.Millisecond - 1, 100 * time.Millisecond, time.Second + 1, 72 * never, century, math.MaxInt64}
	// longTimes do not end during a test.
	longTimes = []any{-1, 0, never + 1, century}
	switches  = []any{true, false}
	texts     = []any{"", "a \"b\"\n<é>\x00", strings.Repeat("x", 4096), strings.Repeat("x", 4097)}
	metadata  = []any{nil, object{"": ""}, object{"a b": "c=d,\n"}, object{"k": strings.Repeat("x", 60_000)}, object{"k": strings.Repeat("x", 128<<10)}}
)

func (r *run) streamValues() map[string][]any {
	s := r.stream
	return map[string][]any{
		"description": texts, "metadata": metadata,
		"subjects": {
			nil, []string{s + ".>"}, numbered(s+".%036d", 101), numbered(s+".%036d", 1000), []string{s + ".a", s + ".a"}, []string{s + ".*", s + ".a"},
			[]string{s + ".a.*", s + ".*.a"}, []string{s + "..a"}, []string{""}, []string{s + ".é/+=%"}, []string{s + ".a b"},
		},
		"max_consumers": counts, "max_msgs": counts, "max_msgs_per_subject": counts, "max_age": times, "duplicate_window": times,
		"max_bytes":                 {math.MinInt64, -2, -1, 0, 1, 1 << 30}, // nats-server reserves this much of the disk
		"max_msg_size":              {math.MinInt32, -2, -1, 0, 1, 1 << 20, math.MaxInt32, math.MaxInt32 + 1},
		"subject_delete_marker_ttl": times,
		"num_replicas":              {-1, 0, 1},
		"discard":                   {"old", "new", "other"},
		"compression":               {"none", "s2", "other"},
		"consumer_limits":           {nil, object{"max_ack_pending": oneOf(r, counts[2:]...)}, object{"inactive_threshold": oneOf(r, longTimes[1:]...)}},
		"discard_new_per_subject":   switches, "allow_direct": switches, "deny_delete": switches, "deny_purge": switches, "no_ack": switches,
		"allow_rollup_hdrs": switches, "allow_msg_ttl": switches, "allow_atomic": switches, "allow_msg_schedules": switches, "sealed": switches,
	}
}

func (r *run) consumerValues() map[string][]any {
	s := r.stream
	return map[string][]any{
		"description": texts, "metadata": metadata,
		"filter_subject": {"", s + ".a", ">", "other", s + "..a", s + ".é/+=%"},
		"filter_subjects": {
			nil, numbered(s+".%036d", 45), numbered(s+".%d", 101), numbered(s+".%036d", 1000), []string{s + ".a", s + ".a"}, []string{s + ".*", s + ".a"},
			[]string{s + ".a.*", s + ".*.a"}, []string{""},
		},
		"backoff":     {nil, []any{oneOf(r, times...)}, []any{never, oneOf(r, times...)}, slices.Repeat([]any{never}, 101), slices.Repeat([]any{never}, 3000)},
		"max_deliver": counts, "max_ack_pending": counts, "max_waiting": counts, "max_batch": counts, "max_bytes": counts,
		"ack_wait": times, "max_expires": times, "idle_heartbeat": times, "inactive_threshold": longTimes,
		"ack_policy":      {"none", "all", "explicit", "other"},
		"deliver_policy":  {"all", "new", "last", "last_per_subject", "by_start_sequence", "by_start_time", "other"},
		"deliver_subject": {"", "push." + s, "push.*", "push..a", s + ".a"},
		"deliver_group":   {"", "workers"},
		"num_replicas":    {-1, 0, 1, 2},
		"pause_until":     {nil, "1970-01-01T00:00:00Z", "2200-01-01T00:00:00.000000001+02:00", "never"},
		"headers_only":    switches, "flow_control": switches,
	}
}

// vary returns a configuration in which one field has a random value, and a text that names the change.
func (r *run) vary(config object, values map[string][]any) (varied object, change string) {
	field := oneOf(r, slices.Sorted(maps.Keys(values))...)
	varied = maps.Clone(config)
	varied[field] = oneOf(r, values[field]...)
	return varied, fmt.Sprintf("%s=%.80s", field, encode(varied[field]))
}

func (r *run) declareStream(declared map[string]object) {
	config := declared[""]
	subject := "STREAM.UPDATE." + r.stream
	if config == nil {
		config = object{"name": r.stream, "subjects": []string{r.stream + ".>"}, "retention": oneOf(r, "limits", "limits", "interest", "workqueue")}
		subject = "STREAM.CREATE." + r.stream
	}
	config, change := r.vary(config, r.streamValues())
	if declared[""]["sealed"] == true && strings.HasPrefix(change, "max_bytes=") && r.accepts[invalidConfigs] {
		return
	}
	if r.declare(subject, change, config) {
		declared[""] = config
	}
}

func (r *run) declareConsumer(name string, declared map[string]object) {
	config := declared[name]
	if config == nil {
		config = object{"durable_name": name, "ack_policy": "explicit"}
		maps.Copy(config, oneOf(r, nil, nil, object{"deliver_subject": "push." + name},
			object{"deliver_policy": "by_start_sequence", "opt_start_seq": oneOf[uint64](r, 1, 1<<41)},
			object{"deliver_policy": "by_start_time", "opt_start_time": oneOf(r, "1960-01-01T00:00:00Z", "2200-01-01T00:00:00.000000001Z")}))
		r.history = append(r.history, fmt.Sprint("begin with ", config))
	}
	config, change := r.vary(config, r.consumerValues())
	lacksAcks := config["ack_policy"] == nil || config["ack_policy"] == "none"
	if lacksAcks && config["deliver_subject"] != nil && declared[""]["consumer_limits"] != nil && r.accepts[pendingLimit] {
		return
	}
	if r.declare("CONSUMER.CREATE."+r.stream+"."+name, change, object{"stream_name": r.stream, "config": config}) {
		declared[name] = config
	}
}

// declare reports whether both servers have accepted a request.
func (r *run) declare(subject, change string, body object) bool {
	r.t.Helper()
	var theirs struct{ Error *nats.APIError }
	r.sides[0].check(json.Unmarshal(r.sides[0].request("$JS.API."+subject, nil, encode(body)).Data, &theirs))
	what := subject + " " + change
	r.history = append(r.history, fmt.Sprint(what, " -> ", theirs.Error))
	if theirs.Error != nil && r.accepts[invalidConfigs] && (body["sealed"] == true || toleratedErrors.MatchString(theirs.Error.Description)) {
		return false
	}
	got := r.sides[1].api(subject, body)
	want := ""
	if theirs.Error != nil {
		want = fmt.Sprint("error.err_code=", theirs.Error.ErrorCode)
	}
	bothRefuse := want != "" && strings.HasPrefix(got, "error.err_code=10")
	if got != want && !(bothRefuse && r.accepts[invalidConfigs]) {
		r.fail(what, want, got)
	}
	return got == ""
}

// toleratedErrors matches the reasons for which only nats-server refuses a configuration.
var toleratedErrors = regexp.MustCompile(`stream description is too long|stream metadata exceeds|heart beats can not be updated|larger then max age`)

// compareConfig compares the configuration in the responses to a request, field by field.
func (r *run) compareConfig(subject string) {
	r.t.Helper()
	want := r.sides[0].config(subject)
	got := r.sides[1].config(subject)
	if want["sealed"] != "" && r.accepts[reportedConfigs] {
		delete(want, "subject_delete_marker_ttl")
	}
	all := maps.Clone(want)
	maps.Copy(all, got)
	for _, field := range slices.Sorted(maps.Keys(all)) {
		if want[field] != got[field] {
			r.fail(subject+" "+field, want[field], got[field])
		}
	}
}

// config returns the fields of a configuration that do not have the zero value, or the error code.
func (s *side) config(subject string) map[string]string {
	var info struct{ Config, Error object }
	s.check(decodeExactly(s.request("$JS.API."+subject, nil, nil).Data, &info))
	if info.Error != nil {
		return map[string]string{"an error": fmt.Sprint(info.Error["err_code"])}
	}
	own, _ := info.Config["metadata"].(object)
	maps.DeleteFunc(own, func(key string, _ any) bool { return strings.HasPrefix(key, "_nats.") }) // the versions of nats-server
	if until, err := time.Parse(time.RFC3339, fmt.Sprint(info.Config["pause_until"])); err == nil {
		info.Config["pause_until"] = until.UTC()
	}
	fields := make(map[string]string)
	for field, value := range info.Config {
		if text := string(encode(value)); !slices.Contains([]string{"", "0", "false", `""`, "{}", "[]"}, text) {
			fields[field] = abridge(text)
		}
	}
	return fields
}
