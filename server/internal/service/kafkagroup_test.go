package service

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

func offsetAt(topic string, id partition.ID, next record.Offset) Offset {
	return Offset{Position: group.Position{Partition: group.Partition{Topic: topic, ID: id}, Next: next}}
}

func (f fixture) commit(name, topic string, next record.Offset) {
	f.must(errorOf(f.local.CommitOffsets(f.Context(), name, classicgroup.Identity{}, -1, []Offset{offsetAt(topic, 0, next)})))
}

// committed returns the offset of the group g in t/0, and whether a transaction may move it.
func (f fixture) committed() string {
	all, err := f.local.FetchOffsets(f.Context(), "g", []group.Partition{{Topic: "t"}})
	f.must(err)
	return fmt.Sprint(all[0].Next, all[0].IsPending)
}

func TestCommittableKeepsTheLastValidOffsetOfEachPartition(t *testing.T) {
	f := withTopics(t, "t", "denied", `jobs subjects=j {"retention":"workqueue"}`)
	f.publish("j", "a")
	c := f.allow("all, deny consume topic:denied")
	for name, row := range map[string]struct {
		offsets []Offset
		want    string
		code    errcode.Code
	}{
		"repeated":            {[]Offset{offsetAt("t", 0, 7), offsetAt("t", 0, 5)}, "[5]", ""},
		"denied":              {[]Offset{offsetAt("denied", 0, 0), offsetAt("t", 0, 5)}, "[5]", errcode.NotAllowed},
		"unknown partition":   {[]Offset{offsetAt("t", 1, 0)}, "[]", errcode.UnknownPartition},
		"negative partition":  {[]Offset{offsetAt("t", -1, 0)}, "[]", errcode.UnknownPartition},
		"end of a queue":      {[]Offset{offsetAt("jobs", 0, 1)}, "[1]", ""},
		"after a queue's end": {[]Offset{offsetAt("jobs", 0, 2)}, "[]", errcode.OffsetOutOfRange},
	} {
		var got []record.Offset
		for _, p := range c.committable(t.Context(), row.offsets) {
			got = append(got, p.Next)
		}
		expect(t, name, got, row.want)
		expectCode(t, name, row.offsets[0].Err, row.code)
	}
}

func TestFetchOffsetsReportsPendingAndOmitsOutdatedOffsets(t *testing.T) {
	f := withTopics(t, "t")
	f.publish("t", "a", "b")
	expect(t, "unknown group", f.committed(), "-1 false")
	f.commit("g", "t", 1)
	f.must(f.do(f.allow("alter group:g"), DeleteOffsets{Name: "g", Offsets: []Offset{offsetAt("t", 0, 0)}}))
	expect(t, "after a denied deletion", f.committed(), "1 false")
	f.must(f.do(f.local, request.DeleteTopic{Name: "t"}))
	f.publish("t", "a", "b")
	expect(t, "topic created again", f.committed(), "-1 false")
	by := f.openTransaction("x", "t")
	r := OffsetCommit{Group: "g", Generation: -1, Offsets: []Offset{offsetAt("t", 0, 2)}}
	expect(t, "group that was not added is refused", errorOf(f.local.CommitOffsetsInTransaction(t.Context(), by, r, true)) != nil, true)
	f.must(errorOf(f.local.CommitOffsetsInTransaction(t.Context(), by, r, false)))
	expect(t, "open transaction", f.committed(), "-1 true")
}

func TestSelectTopicsSubscribesOnlyToPermittedTopics(t *testing.T) {
	f := withTopics(t, "a", "ab", "shown", "secret", `jobs subjects=j {"retention":"workqueue"}`)
	f.allow("consume topic:a>, describe topic:shown, describe topic:jobs")
	for name, row := range map[string]struct {
		names, regex string
		want         any
	}{
		"names":      {"a jobs secret shown", "", "[a shown]"},
		"all":        {"a", ".*", "[a ab]"},
		"whole name": {"", "a", "[a]"},
		"invalid":    {"", "(", errcode.BadArgs},
	} {
		expect(t, name, outcomeOf(subscriber{f.svc}.SelectTopics("alice", strings.Fields(row.names), row.regex)), row.want)
	}
}
