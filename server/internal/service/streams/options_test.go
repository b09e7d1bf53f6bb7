package streams

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestStorageOptionsAreCheckedAndReported(t *testing.T) {
	for fields, want := range map[string]int{
		`"compression":"gzip"`: codeInvalidJSON, `"persist_mode":"later"`: codeInvalidJSON, `"first_seq":2`: codeInvalidConfig,
		`"persist_mode":"async","storage":"memory"`: codeInvalidConfig, `"persist_mode":"async","allow_atomic":true`: codeInvalidConfig,
		`"compression":"none","persist_mode":"default"`: 0,
	} {
		c := streamOf(t, fields)
		c.setDefaults()
		expect(t, fields, codeOf(c.check()), want)
	}
	f := withStream(t, `"compression":"s2","persist_mode":"async","first_seq":1`, "")
	set := f.topic().Set
	expect(t, "reported", configOf(f.topic()).streamStorage, "{file s2 async 1}")
	expect(t, "topic", fmt.Sprintln(set.Sync, set.SyncEvery, set.Ignored()), "interval 1s [compression=s2 (messages are stored uncompressed)]\n")
	for fields, want := range map[string]int{"": codeInvalidConfig, `"persist_mode":"async"`: 0} {
		expect(t, "update with "+fields, codeOf(faultIn(f.s.UpdateStream(t.Context(), f.local, streamOf(t, fields)))), want)
	}
}

func TestPedanticRequestFailsInsteadOfBeingChanged(t *testing.T) {
	for fields, want := range map[string]int{
		`"max_msgs":-1`: 0, `"max_bytes":-2`: codePedantic, `"max_age":1000000000`: codePedantic, `"max_age":1000000000,"duplicate_window":1`: 0,
		`"allow_msg_schedules":true`: codeInvalidConfig, `"subject_delete_marker_ttl":1000000000,"allow_msg_ttl":true`: codeInvalidConfig,
	} {
		c := streamOf(t, fields)
		expect(t, fields, codeOf(c.CheckPedantic()), want)
	}
	for fields, want := range map[string]int{
		"": 0, `"max_deliver":-2`: codePedantic, `"backoff":[5]`: codePedantic, `"backoff":[5],"ack_wait":5`: 0,
		`"backoff":[30000000000],"ack_policy":"all"`: 0,
	} {
		c := decode[ConsumerConfig](t, "{"+fields+"}")
		expect(t, fields+" without the flag", codeOf(c.checkPedantic()), 0)
		c.IsPedantic = true
		expect(t, fields, codeOf(c.checkPedantic()), want)
	}
}

func TestSamplingIsAcceptedOnlyIfItIsOff(t *testing.T) {
	for value, want := range map[string]int{"": 0, "0": 0, "0%": 0, "1%": codeInvalidConfig, "%": codeInvalidConfig} {
		c := consumerOf(t, `"sample_freq":"`+value+`"`)
		expect(t, value, codeOf(c.check()), want)
	}
}

func TestConsumerLimitsAreDefaultsAndLimits(t *testing.T) {
	limits := setting.ConsumerLimits{Inactive: 7, MaxAckPending: 5}
	for fields, want := range map[string]string{
		"": "0 5 7", `"max_ack_pending":2,"inactive_threshold":3`: "0 2 3", `"deliver_subject":"a"`: "0 0 7",
		`"max_ack_pending":6`: "10121 6 7", `"inactive_threshold":8`: "10153 5 8",
	} {
		c := decode[ConsumerConfig](t, "{"+fields+"}")
		code := codeOf(c.inheritLimits(limits))
		expect(t, fields, fmt.Sprint(code, c.MaxAckPending, c.Inactive), want)
	}
	expect(t, "pedantic", codeOf((&ConsumerConfig{IsPedantic: true}).inheritLimits(limits)), codePedantic)
}

func TestUpdateRefusesLimitsThatAConsumerExceeds(t *testing.T) {
	f := withStream(t, `"consumer_limits":{"max_ack_pending":5}`, "")
	f.must(f.putConsumer(f.local, "c", ""))
	for limit, want := range map[string]int{"4": codeUpdateFailed, "5": 0, "6": 0, "-1": 0} {
		_, fault := f.s.UpdateStream(t.Context(), f.local, streamOf(t, `"consumer_limits":{"max_ack_pending":`+limit+"}"))
		expect(t, limit, codeOf(fault), want)
	}
}

func TestLoweredMaxConsumersRefusesOnlyNewConsumers(t *testing.T) {
	f := withStream(t, `"max_consumers":2`, "")
	f.must(f.putConsumer(f.local, "c", ""))
	f.must(f.putConsumer(f.local, "d", ""))
	_, fault := f.s.UpdateStream(t.Context(), f.local, streamOf(t, `"max_consumers":1`))
	f.must(fault)
	expect(t, "an existing consumer", codeOf(f.putConsumer(f.local, "c", "")), 0)
	expect(t, "a new consumer", codeOf(f.putConsumer(f.local, "e", "")), 10026)
}
