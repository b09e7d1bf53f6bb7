package mirror

import (
	"cmp"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

// durable returns a consumer that was created together with sequence 5. options are further fields of its configuration.
func durable(name, options string) consumerInfo {
	config := fmt.Appendf(nil, `{%s"durable_name":%q,"ack_policy":"explicit"}`, options, name)
	return consumerInfo{Name: name, Created: time.Unix(5, 500), Config: config}
}

func TestFollowConsumersResumesAtFirstUnacknowledgedMessage(t *testing.T) {
	type row struct {
		retention, options string
		floor, delivered   uint64
		pending            int64
		want               record.Offset
	}
	mirrortest.RunRows(t, map[string]row{
		"nothing delivered":  {want: 1},
		"all acknowledged":   {floor: 4, delivered: 6, want: 6},
		"one unacknowledged": {floor: 4, delivered: 6, pending: 1, want: 4},
		"none acknowledged":  {delivered: 6, pending: 5, want: 1},
		"after the copy":     {floor: 9, delivered: 9, want: 8},
		"start sequence":     {options: `"deliver_policy":"by_start_sequence","opt_start_seq":4,`, delivered: 6, pending: 1, want: 3},
		"start time":         {options: `"deliver_policy":"by_start_time","opt_start_time":"1970-01-01T00:00:03Z",`, delivered: 6, pending: 1, want: 2},
		"new messages":       {options: `"deliver_policy":"new",`, delivered: 8, pending: 1, want: 4},
		"new with a floor":   {options: `"deliver_policy":"new",`, floor: 6, delivered: 8, pending: 1, want: 6},
		"wrong clock":        {options: `"deliver_policy":"new",`, delivered: 4, pending: 2, want: 2},
		"last message":       {options: `"deliver_policy":"last",`, delivered: 4, pending: 1, want: 3},
		"work queue":         {retention: "workqueue", delivered: 6, want: 6},
		"exhausted jobs":     {retention: "workqueue", options: `"max_deliver":1,`, delivered: 6, want: 1},
		"exhausted messages": {retention: "interest", options: `"max_deliver":1,`, delivered: 6, want: 6},
	}, func(t *testing.T, row row) {
		c := durable("c", row.options)
		c.AckFloor.Stream, c.Delivered.Stream, c.AckPending = row.floor, row.delivered, row.pending
		stream := fakeStream{retention: row.retention, sequences: offsets{2, 3, 4, 5, 6, 7, 8, 9}, last: 9}
		stream.consumers = listing{Total: 1, Consumers: []consumerInfo{c}}
		js, l, server := stream.open(t, 8)
		js.followConsumers(t.Context(), l)
		mirrortest.Expect(t, "committed offsets", server.Committed(), offsets{row.want})
		mirrortest.Expect(t, "names", l.Topic.Groups, []CopiedGroup{{"t:c", "c"}})
	})
}

func TestFollowConsumersDelaysPromotionWhileConsumerIsMissing(t *testing.T) {
	type row struct {
		retention        string
		change           func(*fakeStream, *consumerInfo)
		copied, refused  int
		isPartial, waits bool
	}
	ephemeral := func(_ *fakeStream, c *consumerInfo) { c.Config = []byte(`{"ack_policy":"explicit"}`) }
	hidden := func(s *fakeStream, _ *consumerInfo) { s.consumers.Others.HiddenConsumers = 1 }
	unread := func(_ *fakeStream, c *consumerInfo) { c.Name, c.Pending = "other", 1 }
	mirrortest.RunRows(t, map[string]row{
		"ephemeral":               {change: ephemeral, copied: 1},
		"ephemeral in a log":      {retention: "limits", change: ephemeral},
		"hidden":                  {change: hidden, copied: 1, isPartial: true, waits: true},
		"hidden in a log":         {retention: "limits", change: hidden, copied: 1, isPartial: true},
		"counted but not listed":  {change: func(s *fakeStream, _ *consumerInfo) { s.consumers.Total = 0 }, copied: 1, isPartial: true, waits: true},
		"unselected and finished": {change: func(_ *fakeStream, c *consumerInfo) { c.Name = "other" }},
		"unselected and behind":   {change: unread, waits: true},
		"unselected in a log":     {retention: "limits", change: unread},
		"unselected and working":  {change: func(_ *fakeStream, c *consumerInfo) { c.Name, c.AckPending = "other", 1 }, waits: true},
		"refused":                 {change: func(_ *fakeStream, c *consumerInfo) { *c = durable("c", `"deliver_policy":"odd",`) }, refused: 1, waits: true},
		"no leader":               {change: func(_ *fakeStream, c *consumerInfo) { c.Cluster = leaderless }, waits: true},
		"no response":             {change: func(s *fakeStream, _ *consumerInfo) { s.consumers.Missing = []string{"c"} }, waits: true},
		"recreated stream":        {change: func(s *fakeStream, _ *consumerInfo) { s.change = func(i *streamInfo) { i.Created = time.Now() } }, waits: true},
	}, func(t *testing.T, row row) {
		stream := fakeStream{retention: cmp.Or(row.retention, "interest"), consumers: listing{Total: 1, Consumers: []consumerInfo{durable("c", "")}}}
		row.change(&stream, &stream.consumers.Consumers[0])
		js, l, server := stream.open(t, 0)
		js.followConsumers(t.Context(), l)
		mirrortest.Expect(t, "copied consumers", len(server.Groups.Groups), row.copied)
		mirrortest.Expect(t, "refused consumers", len(server.Groups.Refused), row.refused)
		mirrortest.Expect(t, "partial", server.Groups.IsPartial, row.isPartial)
		mirrortest.Expect(t, "promotion waits", l.Topic.Pending != "", row.waits)
	})
}

func TestFollowConsumersSkipsOnlyHistoryFromBeforeTheCreation(t *testing.T) {
	type row struct {
		policy    string
		delivered uint64
		want      offsets // the end of the history
	}
	runInBubbles(t, map[string]row{
		"nothing delivered":  {"last_per_subject", 0, offsets{4}},
		"within the history": {"last_per_subject", 3, offsets{4}},
		"after the history":  {"last_per_subject", 4, nil},
		"another policy":     {"all", 0, nil},
	}, func(t *testing.T, row row) {
		c := durable("c", fmt.Sprintf(`"deliver_policy":%q,"filter_subject":"t",`, row.policy))
		c.Delivered.Stream = row.delivered
		stream := fakeStream{sequences: offsets{1, 2, 3, 4, 5, 6}, last: 6, consumers: listing{Total: 1, Consumers: []consumerInfo{c}}}
		js, l, server := stream.open(t, 6)
		js.followConsumers(t.Context(), l)
		mirrortest.Expect(t, "committed offsets", server.Committed(), []uint64{row.delivered})
		for _, g := range server.Groups.Groups {
			var stored struct{ Ends offsets }
			expectEffect(t, json.Unmarshal(g.Consumer, &stored), proceeds)
			mirrortest.Expect(t, "end of the history", stored.Ends, row.want)
		}
	})
}
