package mirror

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestListTopicsKeepsOnlyResultsThatAreStillValid(t *testing.T) {
	type row struct {
		id                  string
		end                 record.Offset
		err                 error
		isVerified, isStill bool
	}
	mirrortest.RunRows(t, map[string]row{
		"no change":             {"copy", 5, nil, true, true},
		"source has grown":      {"copy", 6, nil, true, false},
		"last check has failed": {"copy", 5, mirrortest.ErrInjected, false, true},
		"copy was replaced":     {"other", 5, nil, false, false},
	}, func(t *testing.T, row row) {
		l, server := newCopy(SourceLog{End: 5}, 5)
		l.Topic.Err = row.err
		server.Copies = []mirroring.Copy{{Name: "t", ID: row.id}}
		from := &fakeSource{topics: map[string]*SourceTopic{"t": {Logs: []SourceLog{{End: row.end}}}}}
		r := Runner{config: new(bridge.Mirror), source: from, Target: l.Topic.Target, Topics: []*Topic{l.Topic}}
		expectEffect(t, r.ListTopics(t.Context(), time.Now()), proceeds)
		mirrortest.Expect(t, "verified", len(r.ReadyLogs()) == 1, row.isVerified)
		mirrortest.Expect(t, "still", r.Topics[0].isStill(), row.isStill)
	})
}
