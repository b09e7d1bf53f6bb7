package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestClosedSubscriptionStartsNoFeedThatWaitsForItsPredecessor(t *testing.T) {
	f := withTopics(t)
	f.publish("t.a", "a")
	for range 32 { // select chooses at random between the end of the predecessor and that of the subscription
		in, err := f.subscribe(f.allow("all"), "t.*@earliest", "")
		f.must(err)
		for range 2 {
			f.allow("consume topic:t.other")
			f.allow("all")
		}
		in.sub.Close()
		expect(t, "events", in.drain(), "[NOT_ALLOWED NOT_ALLOWED]")
	}
}

func TestSkipPassesOnlyDeletedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		err       error
		start     string
		continues bool
		reported  errcode.Code
		want      string
	}{
		"deleted":          {storage.ErrOffsetOutOfRange, "2", true, errcode.OffsetOutOfRange, "[c]"},
		"at the log start": {storage.ErrOffsetOutOfRange, "1", false, errcode.OffsetOutOfRange, "[b c]"},
		"truncated":        {&commitlog.TruncatedError{End: 1, Stood: 2}, "0", true, errcode.OffsetOutOfRange, "[b c]"},
		"unavailable":      {errcode.New(errcode.StorageUnavailable, "", ""), "0", false, errcode.StorageUnavailable, "[b c]"},
	} {
		f := withTopics(t, "t")
		f.publish("t", "a", "b", "c")
		in, err := f.subscribe(f.local, "t", "")
		f.must(err)
		cursors, err := f.local.Read(t.Context(), f.address("t@1"), 0)
		f.must(err)
		f.must(f.do(f.local, request.TrimTopic{To: *f.address("t/0@" + row.start)}))
		expect(t, name+": continues", in.sub.Skip(t.Context(), &cursors[0], row.err), row.continues)
		expect(t, name+": reports", in.events, []errcode.Code{row.reported})
		expect(t, name+": records", valuesOf(&cursors[0]), row.want)
	}
}
