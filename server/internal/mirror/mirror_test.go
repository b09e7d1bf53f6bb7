package mirror

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func TestListTopicsKeepsOnlyResultsThatAreStillValid(t *testing.T) {
	type row struct {
		id                  string
		end                 record.Offset
		err                 error
		isVerified, isStill bool
	}
	runRows(t, map[string]row{
		"no change":             {"copy", 5, nil, true, true},
		"source has grown":      {"copy", 6, nil, true, false},
		"last check has failed": {"copy", 5, errInjected, false, true},
		"copy was replaced":     {"other", 5, nil, false, false},
	}, func(t *testing.T, row row) {
		l, server := newCopy(sourceLog{end: 5}, 5)
		l.topic.err = row.err
		server.copies = []mirroring.Copy{{Name: "t", ID: row.id}}
		from := &fakeSource{topics: map[string]*sourceTopic{"t": {logs: []sourceLog{{end: row.end}}}}}
		r := runner{config: new(bridge.Mirror), source: from, target: l.topic.target, topics: []*topic{l.topic}}
		expectEffect(t, r.listTopics(t.Context(), time.Now()), proceeds)
		expect(t, "verified", len(r.readyLogs()) == 1, row.isVerified)
		expect(t, "still", r.topics[0].isStill(), row.isStill)
	})
}
