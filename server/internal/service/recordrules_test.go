package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// bareTopic returns the settings of a topic without its logs. text is as for creation.
func (f fixture) bareTopic(text string) *broker.Topic {
	r := f.creation(text)
	r.Set.Stream = setting.ParseStream(r.Stream)
	return &broker.Topic{Meta: catalog.Topic{Name: r.Name}, Set: r.Set}
}

func TestCheckRecordAuthorisesEffectsOnOtherSubjects(t *testing.T) {
	f := withoutTopics(t)
	const rollups, schedules = `t subjects=s.* {"allow_rollup_hdrs":true}`, `t subjects=s.* {"allow_msg_schedules":true}`
	const hourly = "Nats-Schedule=@hourly Nats-Schedule-Target=s.b"
	for name, row := range map[string]struct {
		topic, key, headers, rules string
		want                       errcode.Code
	}{
		"compacted without a key": {"t cleanup=compact", "", "", "", errcode.KeyRequired},
		"compacted with a key":    {"t cleanup=compact", "k", "", "", ""},
		"rollup of its subject":   {rollups, "s.a", "Nats-Rollup=sub", "", ""},
		"rollup of a pattern":     {rollups, "s.*", "Nats-Rollup=sub", "produce topic:>", errcode.NotAllowed},
		"rollup of all":           {rollups, "s.a", "Nats-Rollup=all", "produce topic:>", errcode.NotAllowed},
		"permitted rollup":        {rollups, "s.a", "Nats-Rollup=all", "delete topic:t", ""},
		"rollup as data":          {"t subjects=s.*", "s.a", "Nats-Rollup=all", "", ""},
		"schedule":                {schedules, "s.a", hourly, "produce topic:s.*", ""},
		"denied target":           {schedules, "s.a", hourly, "produce topic:s.a", errcode.NotAllowed},
		"denied source":           {schedules, "s.a", hourly + " Nats-Schedule-Source=s.c", "produce topic:>", errcode.NotAllowed},
		"denied cancellation":     {schedules, "s.a", "Nats-Schedule-Next=purge Nats-Scheduler=s.b", "produce topic:s.a", errcode.NotAllowed},
	} {
		r := recordOf(row.key, "", row.headers+" Nats-Subject="+row.key)
		expectCode(t, name, f.allow(row.rules).checkRecord(f.bareTopic(row.topic), r, r.Timestamp), row.want)
	}
}

func TestAuthorizeKeyProtectsTheRecordsThatCompactionWouldRemove(t *testing.T) {
	f := withoutTopics(t)
	for name, row := range map[string]struct {
		cleanup, key, rules string
		want                errcode.Code
	}{
		"not compacted":               {"delete", "s.b", "", ""},
		"own subject":                 {"compact", "s.a", "", ""},
		"denied subject":              {"compact", "s.b", "produce topic:s.a", errcode.NotAllowed},
		"permitted subject":           {"compact", "s.b", "produce topic:s.b", ""},
		"free key with some subjects": {"compact", "k", "produce topic:s.*, produce topic:k", errcode.NotAllowed},
		"free key with all subjects":  {"compact", "k", "produce topic:s.*, produce topic:r.*", ""},
	} {
		topic := f.bareTopic("t subjects=r.*,s.* cleanup=" + row.cleanup)
		c := f.allow(row.rules)
		c.routes.recorder, c.routes.pattern = topic, "s.*"
		expectCode(t, name, c.authorizeKey(topic, []byte(row.key), []byte("s.a")), row.want)
	}
}

func TestSettleSubjectKeepsOnlySubjectsThatTheWriterMayUse(t *testing.T) {
	f := withoutTopics(t)
	c := f.allow("produce topic:own")
	const plain, store = "t subjects=s.*", `KV_b subjects=$KV.b.> {"max_msgs_per_subject":1}`
	for name, row := range map[string]struct {
		topic, key, subject string
		want, wantImported  any
	}{
		"recorded":                 {plain, "k", "s.a", "s.a", "s.a"},
		"foreign":                  {plain, "", "other", "t", "t"},
		"foreign and permitted":    {plain, "", "own", "t", "own"},
		"key of a compacted topic": {plain + " cleanup=compact", "s.b", "s.a", "s.b", "s.a"},
		"key of a store":           {store, "$KV.b.k", "own", "$KV.b.k", "own"},
		"no key of a store":        {store, "k", "other", errcode.KeyRequired, errcode.NotAllowed},
	} {
		subjectAfter := func(settle func(*broker.Topic, *record.Record) (bool, *errcode.Error)) any {
			r := recordOf(row.key, "", "Nats-Subject="+row.subject)
			added, err := settle(f.bareTopic(row.topic), r)
			expect(t, name+": added", added, len(r.Headers) > 1)
			return outcomeOf(string(jetstream.Subject(r, "")), err)
		}
		expect(t, name, subjectAfter(c.settleSubject), row.want)
		expect(t, name+", imported", subjectAfter(c.settleImported), row.wantImported)
	}
}

func TestShieldImportedRenamesOnlySchedulesFromBridges(t *testing.T) {
	topic := withoutTopics(t).bareTopic(`t subjects=s.* {"allow_msg_schedules":true}`)
	for last, want := range map[string]string{bridging.PathHeader: "Imported-", "Dead-Letter-Reason": "Imported-", "Other": ""} {
		r := recordOf("", "", "Nats-Schedule=@hourly "+last)
		shieldImported(topic, r)
		expect(t, last, string(r.Headers[0].Key), want+"Nats-Schedule")
	}
}
