package cluster

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// parseHistory reads operations on one partition, separated by commas. "a0" is the value a at offset 0. An operation
// begins after the previous one has ended. With "~" it runs concurrently with all earlier ones.
func parseHistory(text string) *history {
	h := newHistory()
	for i, operation := range strings.Split(text, ",") {
		words := strings.Fields(operation)
		during := period{time.Unix(int64(2*i), 0), time.Unix(int64(2*i+1), 0)}
		verb, concurrent := strings.CutPrefix(words[0], "~")
		if concurrent {
			during.begin = time.Unix(0, 0)
		}
		var records []testcluster.Record
		for _, word := range words[1:] {
			offset, _ := strconv.ParseInt(word[1:], 10, 64)
			records = append(records, testcluster.Record{Offset: offset, Value: word[:1]})
		}
		switch verb {
		case "poll", "group":
			h.addPoll(poll{consumer: verb, inGroup: verb == "group", records: records})
		case "reread":
			h.addSighted(0, records)
		case "final":
			h.setFinal(0, records)
		case "watermark", "commit", "position":
			list := map[string]*[]reading{"watermark": &h.watermarks, "commit": &h.commits, "position": &h.positions}[verb]
			*list = append(*list, reading{period: during, offset: records[0].Offset})
		default:
			outcome := map[string]testcluster.Outcome{"ack": testcluster.Acked, "other": testcluster.Acked, "refuse": testcluster.Refused}[verb]
			h.sends = append(h.sends, send{
				period: during, Answer: testcluster.Answer{Outcome: outcome, Offset: records[0].Offset},
				producer: verb, sequence: int64(i), value: records[0].Value,
			})
		}
	}
	return h
}

func TestCheckerFindsExactlyTheAnomalies(t *testing.T) {
	for text, want := range map[string][]anomaly{
		"ack a0, unknown b, unknown c, refuse d, poll a0, poll b1, watermark @2, final a0 b1": nil,

		"ack a0, unknown b, final b0":          {inconsistentOffsets, lostWrite},
		"ack a0, poll a0, final":               {lostWrite},
		"ack a0, ack b1, final a0":             {unseen},
		"unknown a, poll a0, final":            {lostRead},
		"refuse a, final a0":                   {abortedRead},
		"refuse a, poll a0":                    {abortedRead},
		"final a0":                             {phantom},
		"poll a0, reread b0":                   {inconsistentOffsets},
		"poll a0, group b0":                    {inconsistentOffsets},
		"ack a1, final a0 a1":                  {duplicate},
		"poll a0 b1, poll b1":                  {nonmonotonicPoll},
		"group a0 b1, group a0, group c2":      nil,
		"poll a0, poll c2":                     {pollSkip},
		"group a0, group c2":                   {pollSkip},
		"group a0 b1 a0":                       {intNonmonotonicPoll},
		"poll a0 c2":                           {intPollSkip},
		"ack a1, ~ack b0":                      {nonmonotonicSend},
		"ack a1, other b0":                     {supersededAck},
		"ack a1, ~other b0":                    nil,
		"watermark @2, watermark @1":           {watermarkRegression},
		"watermark @2, ~watermark @1":          nil,
		"ack a0, watermark @0":                 {staleRead},
		"commit @2, position @1":               {groupRegression},
		"commit @2, ~position @1, position @2": nil,
		"ack a0, poll, final a0":               {stuckConsumer},
	} {
		if found := parseHistory(text).check(); !slices.Equal(slices.Sorted(maps.Keys(found)), want) {
			t.Errorf("%s: found %v, want %v", text, found, want)
		}
	}
}
