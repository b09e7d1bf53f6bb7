package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func (f *fixture) createLastConsumer(change func(*group.RecordSettings)) *errcode.Error {
	set := group.QueueSettings()
	set.Start = group.Earliest
	set.Records.Explicit = true
	change(&set.Records)
	last := address.Address{Topic: []byte("t"), Position: address.Position{Kind: address.LastN, N: 1}}
	return f.c.CreateConsumer(f.Context(), StreamConsumer{Topic: "t", Name: "g", Settings: set, Config: []byte("{}")}, []address.Address{last})
}

func TestConsumerIsVisibleOnlyWithItsStart(t *testing.T) {
	withFixture(t, func(f *fixture) {
		resume := f.stallEntries()
		created := make(chan *errcode.Error, 1)
		f.c.env.tasks.Go(func() { created <- f.createLastConsumer(func(*group.RecordSettings) {}) })
		f.settle()
		f.expect("visible before its start is stored", f.group() != nil, false)
		f.expect("groups in a snapshot", len(f.c.groups.withUnfinished()), 1)
		resume()
		f.must(<-created)
		f.restart()
		f.expect("delivered", f.subscribe().got, offsets{4})
	})
}

func TestConsumerIsRefusedOrLoadsAgain(t *testing.T) {
	type row struct {
		change func(*group.RecordSettings)
		want   errcode.Code
	}
	filters := func(n int) func(*group.RecordSettings) {
		return func(r *group.RecordSettings) { r.Filter = strings.Repeat("t.a,", n-1) + "t.b" }
	}
	runRows(t, map[string]row{
		"high max_deliver":   {func(r *group.RecordSettings) { r.DeliverMax = 1<<31 - 1 }, ""},
		"long ack_wait":      {func(r *group.RecordSettings) { r.AckWait = 72 * time.Hour }, ""},
		"no max_ack_pending": {func(r *group.RecordSettings) { r.InFlightMax = group.Unlimited }, ""},
		"long backoff":       {func(r *group.RecordSettings) { r.Backoff = make([]time.Duration, 10_000) }, ""},
		"too long backoff":   {func(r *group.RecordSettings) { r.Backoff = make([]time.Duration, 10_001) }, errcode.BadSetting},
		"many filters":       {filters(10_000), ""},
		"too many filters":   {filters(10_001), errcode.BadSetting},
		"invalid topic":      {func(r *group.RecordSettings) { r.DeadLetter = strings.Repeat("x", 300) }, errcode.BadSetting},
	}, func(f *fixture, row row) {
		if row.want != "" {
			f.store.failure = errRefused // so a write would change the error
		}
		f.expect("response", codeOf(f.createLastConsumer(row.change)), row.want)
		if row.want != "" {
			f.expect("groups", len(f.c.groups.withUnfinished()), 0)
			return
		}
		before := f.group().set
		f.restart()
		f.expect("settings", f.group().set, before)
		f.expect("damage", f.group().damage, "")
	})
}

func TestGroupAboveTheLimitsOfRequestsStillLoads(t *testing.T) {
	set := group.QueueSettings()
	set.Records.Filter = strings.Repeat("t.a,", 20_000) + "t.b"
	if _, damage := loadSettings(&catalog.Group{Name: groupName, Settings: set.Text()}); damage != "" {
		t.Error(damage)
	}
}
