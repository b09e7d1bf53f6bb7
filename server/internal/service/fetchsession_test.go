package service

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// itemsOf parses words such as "t/0@5".
func itemsOf(words string) (items []request.FetchItem) {
	for word := range strings.FieldsSeq(words) {
		it := request.FetchItem{Position: address.Position{Kind: address.Offset}, Epoch: AnyEpoch, Max: 1 << 20}
		var rest string
		it.Topic, rest, _ = strings.Cut(word, "/")
		_, _ = fmt.Sscanf(rest, "%d@%d", &it.Partition, &it.Position.N)
		items = append(items, it)
	}
	return items
}

// ledFetch returns a long poll that ends after its first look.
func ledFetch(c *Client, items string) *Fetch {
	return c.FetchLed(request.Fetch{Max: 1 << 20, Wait: time.Minute, Items: itemsOf(items)}, 1<<20)
}

func incremental(c *Client, items, forgotten string) *Fetch {
	f := ledFetch(c, items)
	f.IsIncremental = true
	f.Forgotten = itemsOf(forgotten)
	return f
}

// answered is fetched with the names of the parts.
func answered(f *Fetch) string {
	results := strings.Split(fetched(f), ", ")
	for i, p := range f.Parts {
		results[i] = fmt.Sprintf("%s/%d %s", p.Topic, p.Partition, results[i])
	}
	return strings.Join(results, ", ")
}

func TestFetchVisitsOnlyChangedPartitions(t *testing.T) {
	f := withTopics(t, "t", "idle partitions=50")
	all := ""
	for id := range partition.ID(50) {
		all += fmt.Sprintf("idle/%d@0 ", id)
	}
	fetched(ledFetch(f.local, all+"t/0@0"))
	for at := range 3 {
		f.publish("t", "a")
		f.local.fetches.reviewed = time.Now().Add(time.Hour)
		full := ledFetch(f.local, all+fmt.Sprintf("t/0@%d", at))
		full.Min = 1
		expect(t, "answer", fetched(full), strings.Repeat("none, ", 50)+fmt.Sprintf("%d-%d", at, at+1))
		expect(t, "bounds of an idle partition", full.Parts[0].Bounds, Bounds{})
		expect(t, "visited", len(f.local.fetches.visited), 1)
	}
	wide := f.local.FetchBytes()
	fetched(ledFetch(f.local, "t/0@3"))
	expect(t, "memory falls", f.local.FetchBytes() < wide/50, true)
	f.local.EndFetches()
	expect(t, "memory after the end", f.local.FetchBytes(), 0)
}

func TestIncrementalFetchHasOnlyNews(t *testing.T) {
	f := withTopics(t, "a", "b", "c")
	c := f.allow("all")
	await := func(items, forgotten string) string {
		next := incremental(c, items, forgotten)
		next.Min = 1
		return answered(next)
	}
	expect(t, "first", answered(ledFetch(c, "a/0@0 b/0@0")), "a/0 none, b/0 none")
	expect(t, "no change", answered(incremental(c, "", "")), "")
	expect(t, "added", answered(incremental(c, "c/0@0", "")), "c/0 none")
	f.publish("b", "x")
	expect(t, "a record", await("", ""), "b/0 0-1")
	expect(t, "the same offset again", await("", ""), "b/0 0-1")
	expect(t, "continued", answered(incremental(c, "b/0@1", "")), "")
	f.must(f.do(f.local, DeleteRecords{Name: "b", Below: 1}))
	expect(t, "a new start", answered(incremental(c, "", "")), "b/0 none")
	f.publish("c", "x")
	expect(t, "forgotten", answered(incremental(c, "", "c/0")), "")
	f.must(f.do(f.local, request.DeleteTopic{Name: "b"}))
	expect(t, "deleted", await("", ""), "b/0 UNKNOWN_TOPIC")
	f.allow("describe topic:a")
	expect(t, "revoked", await("", "b/0"), "a/0 NOT_ALLOWED")
	f.allow("all")
	expect(t, "granted again", answered(incremental(c, "", "")), "a/0 none")
}

func TestIncrementalFetchStarvesNoPartition(t *testing.T) {
	f := withTopics(t, "a", "b")
	fetched(ledFetch(f.local, "a/0@0 b/0@0"))
	f.publish("a", "1", "2")
	f.publish("b", "1", "2")
	moved := ""
	for _, want := range []string{"a/0 0-1", "b/0 0-1", "a/0 1-2", "b/0 1-2"} {
		next := incremental(f.local, moved, "")
		next.Max = 1
		next.Wait = 0
		got, _, _ := strings.Cut(answered(next), ",")
		expect(t, "turn", got, want)
		moved = want[:3] + "@" + want[len(want)-1:]
	}
}

func TestTextSessionVisitsOnlyChangesAndKeepsTopicIDs(t *testing.T) {
	f := withTopics(t, "a", "b")
	first := request.Fetch{Max: 1 << 20, Items: itemsOf("a/0@0 b/0@0")}
	first.Items[0].TopicID = f.svc.StreamTopic("a").Meta.ID
	fetched(f.local.Fetch(first, 0))
	next := func(items string) string {
		f.local.fetches.reviewed = time.Now().Add(time.Hour)
		return answered(f.local.Fetch(request.Fetch{Max: 1 << 20, Min: 1, Wait: time.Minute, IsIncremental: true, Items: itemsOf(items)}, 0))
	}
	f.publish("a", "x")
	expect(t, "a record", next(""), "a/0 0-1")
	f.publish("a", "y")
	expect(t, "continued without the id", next("a/0@1"), "a/0 1-2")
	expect(t, "visited", len(f.local.fetches.visited), 1)
	f.must(f.do(f.local, request.DeleteTopic{Name: "a"}))
	f.publish("a", "z")
	expect(t, "created again", next("a/0@0"), "a/0 TOPIC_DELETED")
}
