package settings

import (
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// fieldsOf returns a function that lists the JSON fields of a configuration.
func fieldsOf[T any]() func(*server) []string {
	return func(*server) (all []string) {
		for _, field := range reflect.VisibleFields(reflect.TypeFor[T]()) {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
				all = append(all, name)
			}
		}
		return all
	}
}

const day = 24 * time.Hour

func nanoseconds(limits ...any) trial {
	return try(append(limits, math.MinInt64, -1, 0, 1, time.Second+1, 3*day, math.MaxInt64, uint64(math.MaxInt64+1))...)
}

func counts(limits ...any) trial {
	return try(append(limits, math.MinInt64, -1, 0, 1, math.MaxInt32, math.MaxInt64, uint64(math.MaxInt64+1))...)
}

var (
	flags        = try(true, false, "true")
	descriptions = try("", "a \"b\"\n<é>\x00", strings.Repeat("x", 4096), strings.Repeat("x", 4097), strings.Repeat("x", 1_000_000))
	metadata     = []any{object{"": ""}, object{"a b": "c=d,\n"}, object{"k": strings.Repeat("\x01", 128<<10-1)}, object{"k": strings.Repeat("x", 1_000_000)}}
)

func streamTrials() map[string]trial {
	const partitions = "trunkline.partitions"
	all := map[string]trial{
		"name":        try(ownName, "", "other"),
		"description": descriptions,
		"metadata":    try(append(metadata, object{partitions: "2"}, object{partitions: "0"}, object{partitions: "2049"})...),
		"subjects": try(nil, []string{""}, []string{"NAME.a,NAME.b"}, []string{"NAME.a b"}, []string{"NAME.*", "NAME.a"}, []string{"NAME.é/+=%"},
			numbered("NAME.%d", 101), numbered("NAME.%036d", 1000), numbered("NAME.%d", 2000), numbered("NAME.%d", 2001)),
		"retention":                 try("limits", "interest", "workqueue", "other"),
		"discard":                   try("old", "new", "other"),
		"storage":                   try("file", "memory", "other"),
		"compression":               try("none", "s2", "other"),
		"persist_mode":              try("default", "async", "other"),
		"max_consumers":             counts(),
		"max_msgs":                  counts(),
		"max_bytes":                 counts(),
		"max_msgs_per_subject":      counts(),
		"max_msg_size":              counts(),
		"num_replicas":              counts(2, 3, 4, 8),
		"first_seq":                 counts(2),
		"max_age":                   nanoseconds(100*time.Millisecond-1, 100*time.Millisecond),
		"duplicate_window":          nanoseconds(100*time.Millisecond-1, 100*time.Millisecond),
		"subject_delete_marker_ttl": nanoseconds(time.Second-1, time.Second),
		"discard_new_per_subject":   flags.with(object{"discard": "new", "max_msgs_per_subject": 1}),
		"consumer_limits": try(object{"max_ack_pending": math.MaxInt64, "inactive_threshold": math.MaxInt64},
			object{"max_ack_pending": math.MinInt64, "inactive_threshold": math.MinInt64}),
		"sources": try([]object{{"name": stream}}, []object{{"name": ownName}}, []object{{"name": ""}}, []object{{"name": "missing"}},
			[]object{{"name": stream, "opt_start_seq": uint64(math.MaxUint64)}}, []object{{"name": stream, "opt_start_time": "9999-12-31T23:59:59-23:00"}},
			[]object{{"name": stream, "filter_subject": "s..a"}}, slices.Repeat([]object{{"name": stream}}, 1000)),
		"subject_transform": try(object{"src": "NAME.>", "dest": "NAME.moved.>"}, object{"src": "NAME.>", "dest": "x"}, object{},
			object{"src": "NAME.*", "dest": "NAME.{{partition(2147483648,1)}}"}, object{"src": "NAME.a", "dest": strings.Repeat("x", 5000)}),
		"republish": try(object{"src": "NAME.>", "dest": "again.NAME.>", "headers_only": true}, object{"dest": ">"}, object{},
			object{"src": "NAME.a", "dest": strings.Repeat("x", 5000)}),
	}
	for _, name := range []string{
		"allow_direct", "deny_delete", "deny_purge", "mirror_direct", "sealed", "allow_rollup_hdrs", "allow_msg_ttl", "allow_atomic", "allow_batched",
		"allow_msg_schedules", "no_ack",
	} {
		all[name] = flags
	}
	return all
}

// isPositive reports whether a value is a number above 0, or a list. Other numbers select defaults.
func isPositive(value any) bool {
	text := string(encode(value))
	return text[0] == '[' || text[0] >= '1' && text[0] <= '9'
}

func TestStreamConfigurationsLast(t *testing.T) {
	send := func(verb string) func(*server, string, object) error {
		return func(s *server, name string, set object) error {
			config := object{"name": name, "subjects": []string{name + ".>"}}
			maps.Copy(config, set)
			_, err := s.jetStream("STREAM."+verb+"."+name, config)
			return err
		}
	}
	all := suite{
		prepare: createStream, known: fieldsOf[streams.StreamConfig](), trials: streamTrials(),
		create: send("CREATE"), alter: send("UPDATE"), read: readTopic,
		applied: func(st state, key string, given any) any {
			selectsDefault := !isPositive(given) || key == "num_replicas" && given == 1
			if selectsDefault || key == "sources" {
				return nil
			}
			return at(st["config"], key)
		},
	}
	t.Run("alone", all.run)
	t.Run("cluster", all.replicated("num_replicas").run)
}

func consumerTrials() map[string]trial {
	push := object{"deliver_subject": "push"}
	pinned := object{"priority_policy": "pinned_client", "priority_groups": []string{"g"}}
	moments := []any{"0001-01-01T00:00:00Z", "1960-01-01T00:00:00Z", "2200-01-01T00:00:00.000000001+02:00", "9999-12-31T23:59:59-23:00", "soon"}
	return map[string]trial{
		"durable_name":   try(ownName, "other"),
		"name":           try(ownName, "", "other"),
		"description":    descriptions,
		"metadata":       try(metadata...),
		"filter_subject": try("", "s.a", "s.a,s.b", "s.a b", "s..a", "s.é/+=%", "s."+strings.Repeat("x", 3000)),
		"filter_subjects": try([]string{""}, []string{"s.a", "s.a"}, []string{"s.a.*", "s.*.a"}, numbered("s.%036d", 60), numbered("s.%d", 101),
			numbered("s.%036d", 10_000), numbered("s.%d", 10_000), numbered("s.%d", 10_001)),
		"deliver_policy":  try("all", "new", "last", "last_per_subject", "by_start_sequence", "other").with(object{"filter_subject": "s.a"}),
		"opt_start_seq":   counts(1<<42, uint64(math.MaxUint64)).with(object{"deliver_policy": "by_start_sequence", "opt_start_seq": 1}),
		"opt_start_time":  try(moments...).with(object{"deliver_policy": "by_start_time", "opt_start_time": "2020-01-01T00:00:00Z"}),
		"pause_until":     try(moments...),
		"replay_policy":   try("instant", "original", "other"),
		"ack_policy":      try("none", "all", "explicit", "flow_control", "other"),
		"sample_freq":     try("", "0%", "100%", "other"),
		"ack_wait":        nanoseconds(10*time.Millisecond-1, 10*time.Millisecond, day),
		"max_deliver":     counts(1_000_000, 1_000_001),
		"max_ack_pending": counts(100_000, 100_001),
		"backoff": try([]int64{-1}, []int64{0}, []int64{1}, []int64{math.MaxInt64}, slices.Repeat([]time.Duration{time.Second}, 101),
			slices.Repeat([]time.Duration{day + 1}, 10_000), slices.Repeat([]time.Duration{time.Second}, 10_001)),
		// With a short time, the consumer would be deleted during the test.
		"inactive_threshold": try(math.MinInt64, -1, 0, day+1, math.MaxInt64),
		"num_replicas":       counts(2, 3, 4),
		"max_waiting":        counts(),
		"max_batch":          counts(),
		"max_bytes":          counts(),
		"max_expires":        nanoseconds(time.Millisecond-1, time.Millisecond),
		"headers_only":       flags,
		"mem_storage":        flags,
		"deliver_subject":    try("", "push.é", "push.*", "push..a", "a b", strings.Repeat("x", 5000)).with(push),
		"deliver_group":      try("", "workers", "a b", strings.Repeat("x", 5000)).with(push),
		"idle_heartbeat":     nanoseconds(100*time.Millisecond-1, 100*time.Millisecond).with(push),
		"flow_control":       flags.with(object{"deliver_subject": "push", "idle_heartbeat": time.Second}),
		"priority_policy":    try("overflow", "pinned_client", "prioritized", "none", "other").with(pinned),
		"priority_groups":    try([]string{""}, []string{strings.Repeat("x", 16)}, []string{strings.Repeat("x", 17)}, numbered("g%d", 10_000)).with(pinned),
		"priority_timeout":   nanoseconds().with(pinned),
	}
}

func TestConsumerConfigurationsLast(t *testing.T) {
	send := func(action string) func(*server, string, object) error {
		return func(s *server, name string, set object) error {
			config := object{"durable_name": name, "ack_policy": "explicit"}
			maps.Copy(config, set)
			_, err := s.jetStream("CONSUMER.CREATE."+stream+"."+name, object{"stream_name": stream, "action": action, "config": config})
			return err
		}
	}
	// These fields take effect through settings of the group.
	settings := map[string]string{
		"ack_wait": "ack_wait", "backoff": "backoff", "max_deliver": "max_deliver", "inactive_threshold": "inactive_threshold", "filter_subjects": "filter",
	}
	all := suite{
		prepare: createStream, known: fieldsOf[streams.ConsumerConfig](), trials: consumerTrials(),
		create: send("create"), alter: send("update"), read: readQueue,
		applied: func(st state, key string, given any) any {
			switch {
			case !isPositive(given):
				return nil
			case settings[key] != "":
				return at(st["settings"], settings[key])
			}
			return at(st["config"], key)
		},
	}
	t.Run("alone", all.run)
	t.Run("cluster", all.replicated("num_replicas").run)
}
