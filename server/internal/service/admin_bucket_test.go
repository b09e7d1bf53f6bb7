package service

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestBucketRequestsFindRevisionsAndSkipDeletedKeys(t *testing.T) {
	f := withTopics(t, `KV_b subjects=$KV.b.> {"max_msgs_per_subject":5}`)
	f.publish("$KV.b.a", "1", "2")
	f.publish("$KV.b.b", "3", " KV-Operation=DEL")
	f.publish("$KV.b.c", "5")
	for name, row := range map[string]struct {
		key      string
		revision int64
		want     any
	}{
		"newest": {"a", 0, 2}, "older": {"a", 1, 1}, "deleted": {"b", 0, errcode.UnknownKey},
		"revision of another key": {"c", 4, errcode.UnknownKey}, "wildcard": {"*", 0, errcode.UnknownKey},
	} {
		e, err := Do(t.Context(), f.local, request.GetKey{Bucket: "b", Key: row.key, Revision: row.revision})
		expect(t, name, outcomeOf(e.Revision, err), row.want)
	}
	for want, r := range map[string]request.Answered[answer.Entries]{
		"a1 a2 next:": request.KeyHistory{Bucket: "b", Key: "a"},
		"a2 c5 next:": request.ListKeys{BucketPage: request.BucketPage{Bucket: "b"}},
		"a2 next:a":   request.ListKeys{BucketPage: request.BucketPage{Bucket: "b", Limit: 1}},
		"c5 next:":    request.ListKeys{BucketPage: request.BucketPage{Bucket: "b", After: "a"}},
	} {
		all, err := Do(t.Context(), f.local, r)
		f.must(err)
		got := ""
		for _, e := range all.Entries {
			got += fmt.Sprint(e.Key, e.Revision, " ")
		}
		expect(t, fmt.Sprintf("%+v", r), got+"next:"+all.Next, want)
	}
}
