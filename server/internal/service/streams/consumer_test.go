package streams

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

func TestConsumerBeginsWhereItsPolicySays(t *testing.T) {
	for policy, want := range map[string]string{
		`"all"`: "234567", `"new"`: "67", `"last"`: "567",
		`"all","filter_subject":"s.b"`:                                 "247",
		`"last","filter_subjects":["s.a","s.b"]`:                       "467",
		`"last","filter_subjects":["s.b","s.a"]`:                       "467",
		`"last_per_subject","filter_subject":"s.*"`:                    "34567",
		`"by_start_sequence","opt_start_seq":1`:                        "234567",
		`"by_start_sequence","opt_start_seq":3`:                        "34567",
		`"by_start_sequence","opt_start_seq":7`:                        "7",
		`"by_start_time","opt_start_time":"2100-01-01T00:00:03Z"`:      "34567",
		`"by_start_time","opt_start_time":"2100-01-01T00:00:03.0001Z"`: "4567",
		`"all","pause_until":"2000-01-01T00:00:00Z"`:                   "234567",
	} {
		f := withStream(t, "", "ababc")
		f.must(faultIn(f.s.Purge(t.Context(), f.local, "S", PurgeRequest{Seq: 2})))
		f.must(f.putConsumer(f.local, "c", `"deliver_policy":`+policy))
		f.publish("ab")
		expect(t, policy, f.consume("c", ""), want)
	}
}

func TestCreateConsumerRefusesWhatItsStreamCannotServe(t *testing.T) {
	for name, row := range map[string]struct {
		stream, name, fields string
		want                 int
	}{
		"disjoint filter":             {workQueue, "n", `"filter_subject":"s.b"`, 0},
		"overlapping filter":          {workQueue, "n", `"filter_subject":"s.*"`, 10100},
		"no filter":                   {workQueue, "n", "", 10099},
		"own filter removed":          {workQueue, "c", "", 0},
		"no acknowledgements":         {workQueue, "n", `"ack_policy":"none"`, 10084},
		"cumulative acknowledgements": {workQueue, "n", `"ack_policy":"all"`, 10098},
		"skips jobs":                  {workQueue, "n", `"deliver_policy":"new"`, 10101},
		"too many":                    {`"max_consumers":1`, "n", "", 10026},
		"change at the limit":         {`"max_consumers":1`, "c", "", 0},
		"more replicas":               {"", "n", `"num_replicas":2`, 10126},
		"other start":                 {"", "c", `"deliver_policy":"new"`, codeInvalidConsumer},
		"overlap within":              {"", "n", `"filter_subjects":["s.a","s.*"]`, 10138},
		"partitions and ack all":      {twoPartitions, "n", `"ack_policy":"all"`, codeInvalidConfig},
		"partitions and a sequence":   {twoPartitions, "n", `"deliver_policy":"by_start_sequence","opt_start_seq":1`, codeInvalidConfig},
	} {
		f := withStream(t, row.stream, "")
		f.must(f.putConsumer(f.local, "c", `"filter_subject":"s.a"`))
		expect(t, name, codeOf(f.putConsumer(f.local, row.name, row.fields)), row.want)
	}
}

func TestCreateConsumerObeysItsActionAndKeepsAPause(t *testing.T) {
	f := withStream(t, "", "")
	put := func(action, description string) (ConsumerInfo, *Fault) {
		return f.s.CreateConsumer(t.Context(), f.local, "S", action, ConsumerConfig{Durable: "c", Description: description})
	}
	for _, step := range []struct {
		action, description string
		want                int
	}{{"update", "", 10149}, {"create", "", 0}, {"create", "", 0}, {"create", "x", 10148}} {
		expect(t, fmt.Sprint(step), codeOf(faultIn(put(step.action, step.description))), step.want)
	}
	f.must(faultIn(f.s.PauseConsumer(t.Context(), f.local, "S", "c", time.Now().Add(time.Hour))))
	info, fault := put("update", "x")
	f.must(fault)
	expect(t, "description and pause", []any{info.Config.Description, info.Paused}, "[x true]")
}

func TestCheckChangeKeepsTheStartAndTheKindOfDelivery(t *testing.T) {
	for fields, allowed := range map[string]bool{
		`"max_deliver":3`: true, `"filter_subject":"a"`: true, `"opt_start_seq":1`: false, `"opt_start_time":"2100-01-01T00:00:00Z"`: false,
		`"ack_policy":"all"`: false, `"deliver_subject":"a","max_waiting":512`: false, `"flow_control":true`: false, `"mem_storage":true`: false,
	} {
		expect(t, fields, checkChange(consumerOf(t, ""), consumerOf(t, fields)) == nil, allowed)
	}
}

func TestOnlyAnInheritedVolatileConsumerIsForgotten(t *testing.T) {
	for fields, isVolatile := range map[string]bool{"": false, `"mem_storage":true`: true, `"mem_storage":true,"durable_name":"c"`: false} {
		for _, inherited := range []bool{false, true} {
			g := coordinator.StreamConsumer{Config: storedConsumer{Config: consumerOf(t, fields)}.encode(), Inherited: inherited}
			expect(t, fields, new(Service).isForgotten(&g), isVolatile && inherited)
		}
	}
}

func TestConsumerSettingsKeepTheRulesForRedelivery(t *testing.T) {
	for fields, want := range map[string]string{
		`"ack_policy":"explicit","durable_name":"c"`:                                                       "true 1000 0 30s [] 0s",
		`"ack_policy":"all","max_ack_pending":7,"max_deliver":3,"ack_wait":1`:                              "true 7 3 1ns [] 5s",
		`"ack_policy":"all","max_ack_pending":-1,"backoff":[1000000000,2000000000],"inactive_threshold":1`: "true -1 0 1s [1s 2s] 1ns",
	} {
		c := consumerOf(t, fields)
		set := c.settings()
		r := set.Records
		expect(t, fields, fmt.Sprint(r.Explicit, r.MaxAckPending(), r.DeliverMax, r.AckWait, r.Backoff, set.Inactive), want)
	}
}

func TestConsumerInfoHasTheTimesOfTheLastDeliveryAndAcknowledgement(t *testing.T) {
	f := withStream(t, "", "")
	f.must(f.putConsumer(f.local, "c", ""))
	for _, want := range []string{"[false false]", "[true false]", "[true true]"} {
		info, fault := f.s.Consumer(t.Context(), f.local, "S", "c")
		f.must(fault)
		expect(t, "has times", []bool{!info.Delivered.LastActive.IsZero(), !info.AckFloor.LastActive.IsZero()}, want)
		f.publish("a")
		f.consume("c", "2")
	}
}

func TestConsumerOfAnExistingQueueHasItsStart(t *testing.T) {
	for stream, policies := range map[string][2]string{"": {deliverNew, deliverAll}, workQueue: {deliverAll, deliverNew}} {
		f := withStream(t, stream, "a")
		f.must(faultOf(f.s.groups.Create(t.Context(), "S:c", "", group.ShareSettings())))
		info, fault := f.s.Consumer(t.Context(), f.local, "S", "c")
		f.must(fault)
		expect(t, "policy", info.Config.DeliverPolicy, policies[0])
		expect(t, "other policy", codeOf(f.putConsumer(f.local, "c", fmt.Sprintf(`"deliver_policy":%q`, policies[1]))), codeInvalidConsumer)
		f.must(f.putConsumer(f.local, "c", fmt.Sprintf(`"deliver_policy":%q`, policies[0])))
	}
}

func TestCreateConsumerKeepsOmittedLimitsOnlyOfAnExistingQueue(t *testing.T) {
	f := withStream(t, "", "")
	set := group.ShareSettings()
	set.Start = group.Earliest
	f.must(faultOf(f.s.groups.Create(t.Context(), "S:queue", "", set)))
	for _, step := range []struct{ name, fields, want string }{
		{"queue", "", "5 50000"}, {"queue", `"description":"again"`, "5 50000"}, {"queue", `"max_deliver":-1,"max_ack_pending":7`, "0 7"},
		{"own", `"max_deliver":3,"max_ack_pending":7`, "3 7"}, {"own", "", "0 1000"},
	} {
		f.must(f.putConsumer(f.local, step.name, step.fields))
		g, fault := f.s.consumer(t.Context(), consumerID{"S", step.name})
		f.must(fault)
		expect(t, fmt.Sprint(step), fmt.Sprint(g.Settings.Records.DeliverMax, g.Settings.Records.InFlightMax), step.want)
	}
}
