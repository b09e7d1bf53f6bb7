package commitlog

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestQueueOrdersTheJobsOfTheWriter(t *testing.T) {
	for _, test := range []struct {
		name            string
		closed, discard bool
		want            []job
	}{
		{"open", false, false, []job{jobShowRecovered, jobTick, jobSendAgain, jobWrite}},
		{"draining", true, false, []job{jobSendAgain, jobWrite, jobFinish}},
		{"discarding", true, true, []job{jobSendAgain, jobFinish}},
	} {
		q := &newPartition(storage.Partition{}, route{role: roleLeading}, Options{}).queue
		if err := q.addRecord(nil, &record.Record{}, nil, nobody{}); err != nil {
			t.Fatal(err)
		}
		for _, j := range []job{jobSendAgain, jobTick, jobTick, jobShowRecovered} {
			q.request(j)
		}
		if test.closed {
			q.close(errcode.New(errcode.ShuttingDown, "over", ""), test.discard)
		}
		var got []job
		for range test.want {
			j := q.next()
			if j == jobWrite {
				q.dequeue()
			}
			got = append(got, j)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}
