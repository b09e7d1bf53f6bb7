package coordinator

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestMemberGetsANoticeOfDeletedRecords(t *testing.T) {
	type row struct {
		settings string
		joins    bool // with JOIN, not as a queue subscription
		start    record.Offset
		want     string
	}
	const notice = "t/0@1 to t/0@2 were deleted before the group read them"
	runRows(t, map[string]row{
		"join":                   {"share=partitions", true, 3, notice},
		"join, all were read":    {"share=partitions", true, 1, ""},
		"owner":                  {ordered, false, 3, notice},
		"queue":                  {sharing, false, 3, notice},
		"queue, nothing remains": {sharing, false, 5, "t/0@1 to t/0@4 were deleted before the group read them"},
		"queue, all were read":   {sharing, false, 1, ""},
	}, func(f *fixture, row row) {
		f.create(row.settings, "")
		f.apply(seekTo(1), trimTo(row.start))
		var notices []string
		if row.joins {
			notices = f.join().notices
		} else {
			notices = f.subscribe().notices
		}
		f.expect("notices", strings.Join(notices, "\n"), row.want)
	})
}
