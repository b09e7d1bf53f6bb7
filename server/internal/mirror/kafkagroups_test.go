package mirror

import (
	"cmp"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestKafkaFollowCopiesStableOffsetsWithinTheCopy(t *testing.T) {
	type committed = kmsg.OffsetFetchResponseGroupTopicPartition
	type row struct {
		committed                committed
		name, refused            string
		groupCode                int16
		isUnverified, isUnlisted bool
		want                     offsets
		waits                    bool
	}
	mirrortest.RunRows(t, map[string]row{
		"first offset":                   {want: offsets{0}},
		"within the copy":                {committed: committed{Offset: 4}, want: offsets{4}},
		"after the copy":                 {committed: committed{Offset: 6}, want: offsets{5}},
		"no offset":                      {committed: committed{Offset: -1}},
		"new partition":                  {committed: committed{Partition: 1}},
		"unverified log":                 {isUnverified: true},
		"unselected group":               {name: "other"},
		"queue group":                    {name: "t:workers", waits: true},
		"known group that is not listed": {isUnlisted: true, want: offsets{0}},
		"open transaction":               {committed: committed{ErrorCode: kerr.UnstableOffsetCommit.Code}, waits: true},
		"denied topic":                   {committed: committed{ErrorCode: kerr.TopicAuthorizationFailed.Code}, waits: true},
		"denied group":                   {groupCode: kerr.GroupAuthorizationFailed.Code, waits: true},
		"deleted group":                  {groupCode: kerr.GroupIDNotFound.Code, committed: committed{Offset: -1}},
		"server fails":                   {refused: mirroring.StepGroups, waits: true},
	}, func(t *testing.T, row row) {
		name := cmp.Or(row.name, "g")
		k := openFakeKafka(t, bridge.Mirror{Kafka: "up:1", Groups: bridge.Patterns{"g", "t:workers"}}, func(asked kmsg.Request, response kmsg.Response) {
			switch r := response.(type) {
			case *kmsg.FindCoordinatorResponse:
				r.Host, r.Port = "up", 1
			case *kmsg.ListGroupsResponse:
				if !row.isUnlisted {
					r.Groups = []kmsg.ListGroupsResponseGroup{{Group: name}}
				}
			case *kmsg.OffsetFetchResponse:
				mirrortest.Expect(t, "requires stable offsets", asked.(*kmsg.OffsetFetchRequest).RequireStable, true)
				topics := []kmsg.OffsetFetchResponseGroupTopic{{Topic: "t", Partitions: []committed{row.committed}}}
				r.Groups = []kmsg.OffsetFetchResponseGroup{{Group: name, ErrorCode: row.groupCode, Topics: topics}}
			}
		})
		k.topics["t"].isTrunkline = true
		if row.isUnlisted {
			k.committing[name] = "consumer"
		}
		l, server := newCopy(SourceLog{End: 9}, 5)
		l.IsVerified = !row.isUnverified
		server.Refused = row.refused
		k.Follow(t.Context(), []*Topic{l.Topic})
		mirrortest.Expect(t, "committed offsets", server.Committed(), row.want)
		mirrortest.Expect(t, "promotion waits", l.Topic.Pending != "", row.waits)
		if row.want != nil {
			_, isRemembered := k.committing[name]
			mirrortest.Expect(t, "group is remembered", isRemembered, true)
		}
	})
}
