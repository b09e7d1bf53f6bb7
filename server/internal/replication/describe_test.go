package replication

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// logOf describes a log whose records have these epochs.
func logOf(broker int32, epochs ...record.Epoch) description {
	l := description{Broker: broker, LastEpoch: -1, PriorEpoch: -1, IntactStart: true}
	for _, epoch := range epochs {
		if epoch != l.LastEpoch {
			l.PriorEpoch, l.LastEpoch, l.LastEpochStart = l.LastEpoch, epoch, l.End
		}
		l.End++
	}
	return l
}

func TestAfterCrashChoosesALogWithAllCommittedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		logs    []description // brokers 1 and 2 are in sync
		unclean record.Epoch
		want    int32
	}{
		"equal":                  {logs: []description{logOf(2, 1, 1), logOf(3, 1, 1)}, want: 1},
		"longer in sync":         {logs: []description{logOf(2, 1, 1, 1)}, want: 2},
		"longer outside the ISR": {logs: []description{logOf(3, 1, 1, 1)}, want: 3},
		"next epoch":             {logs: []description{logOf(3, 1, 1, 2)}, want: 3},
		"longer and next epoch":  {logs: []description{logOf(3, 1, 1, 1, 2)}, want: 3},
		"failed leader":          {logs: []description{logOf(3, 1, 2, 2)}, want: 1},
		"diverged from the ISR":  {logs: []description{logOf(2, 1, 1, 1), logOf(3, 1, 1, 2, 2)}, want: 2},
		"two branches":           {logs: []description{logOf(3, 1, 1, 1, 1), logOf(4, 1, 1, 2)}, want: 4},
		"given up":               {logs: []description{logOf(3, 1, 1, 1)}, unclean: 2, want: 1},
		"earlier version":        {logs: []description{{Broker: 3, LastEpoch: 1, End: 3}}, want: 1},
	} {
		a := replica.Assignment{InSync: []replica.Incarnation{{Broker: 1, Number: 1}, {Broker: 2, Number: 1}}, Unclean: row.unclean}
		if got := afterCrash(a, logOf(1, 1, 1), row.logs).Broker; got != row.want {
			t.Errorf("%s: broker %d leads, want %d", name, got, row.want)
		}
	}
}

func TestMostCompleteKeepsTheMostRecords(t *testing.T) {
	for name, row := range map[string]struct {
		longest description
		want    int32
	}{
		"trimmed":                {description{Broker: 1, Start: 100, End: 130, IntactStart: true}, 1},
		"lost more than it adds": {description{Broker: 1, Start: 100, End: 130}, 2},
		"adds more than it lost": {description{Broker: 1, Start: 100, End: 9000}, 1},
	} {
		if got := mostComplete(replica.Assignment{}, []description{row.longest, {Broker: 2, End: 120, IntactStart: true}}).Broker; got != row.want {
			t.Errorf("%s: broker %d leads, want %d", name, got, row.want)
		}
	}
}

func TestMostCompleteSkipsAFailedLeader(t *testing.T) {
	committed, failed := logOf(1, 1, 1, 1), logOf(2, 1, 2, 2, 2)
	committed.HighWatermark = 3
	if got := mostComplete(replica.Assignment{}, []description{committed, failed}).Broker; got != 1 {
		t.Errorf("broker %d leads", got)
	}
	if got := mostComplete(replica.Assignment{Unclean: 2}, []description{committed, failed}).Broker; got != 2 {
		t.Errorf("after an unclean election that gave those records up, broker %d leads", got)
	}
}

func TestLogBelowACommittedOffsetDoesNotLead(t *testing.T) {
	own := description{Broker: 3, LastEpoch: 7, End: 100}
	trimmed := description{Broker: 1, LastEpoch: 7, Start: 120, LastEpochStart: 120, PriorEpoch: -1, HighWatermark: 120, End: 130, IntactStart: true}
	for unclean, want := range map[record.Epoch]bool{0: true, 7: true, 8: false} {
		a := replica.Assignment{Unclean: unclean, InSync: []replica.Incarnation{{Broker: 2, Number: 1}, {Broker: 3, Number: 1}}}
		if logs := []description{trimmed, own}; afterCrash(a, own, logs) != own || lacksCommitted(a, own, logs) != want {
			t.Errorf("after an unclean election in epoch %d, it lacks records: %t", unclean, !want)
		}
	}
}

// A work queue is trimmed continuously, and the saved high watermarks are seconds old, so the other replica's log may
// start at any offset.
func TestRestoredLogDoesNotLeadWhereverAnotherIsTrimmed(t *testing.T) {
	own := description{Broker: 1, LastEpoch: 7, Start: 94, LastEpochStart: 94, PriorEpoch: -1, HighWatermark: 94, End: 96, IntactStart: true}
	a := replica.Assignment{Unclean: 3, InSync: []replica.Incarnation{{Broker: 1, Number: 1}, {Broker: 3, Number: 1}}}
	for start := own.Start; start <= 102; start++ {
		other := description{Broker: 2, LastEpoch: 7, Start: start, LastEpochStart: start, PriorEpoch: -1, HighWatermark: 94, End: 102, IntactStart: true}
		if start == other.End {
			other.LastEpoch = -1
		}
		if logs := []description{own, other}; afterCrash(a, own, logs) == own && !lacksCommitted(a, own, logs) {
			t.Errorf("it leads, although another log has the offsets %d to %d", start, other.End)
		}
	}
}
