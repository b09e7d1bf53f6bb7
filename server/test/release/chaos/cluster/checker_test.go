package cluster

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// anomaly is a kind of violation. Most names are those of Jepsen's Kafka test.
type anomaly string

const (
	lostWrite           anomaly = "lost-write"
	unseen              anomaly = "unseen"
	lostRead            anomaly = "lost-read"
	abortedRead         anomaly = "aborted-read"
	phantom             anomaly = "phantom"
	inconsistentOffsets anomaly = "inconsistent-offsets"
	duplicate           anomaly = "duplicate"
	nonmonotonicPoll    anomaly = "nonmonotonic-poll"
	pollSkip            anomaly = "poll-skip"
	intNonmonotonicPoll anomaly = "int-nonmonotonic-poll"
	intPollSkip         anomaly = "int-poll-skip"
	nonmonotonicSend    anomaly = "nonmonotonic-send"
	supersededAck       anomaly = "superseded-ack"
	watermarkRegression anomaly = "watermark-regression"
	staleRead           anomaly = "stale-read"
	groupRegression     anomaly = "group-regression"
	stuckConsumer       anomaly = "stuck-consumer"
)

// findings has a description of each violation.
type findings map[anomaly][]string

func (f findings) add(kind anomaly, format string, args ...any) {
	f[kind] = append(f[kind], fmt.Sprintf(format, args...))
}

// address is the place of a record.
type address struct {
	partition int
	offset    int64
}

func (a address) String() string { return fmt.Sprintf("%s/%d@%d", topic, a.partition, a.offset) }

// placement is a value that was observed at an address.
type placement struct {
	address
	value string
}

// check returns all anomalies. For a partition without a final log, it leaves out the checks that need a whole history.
func (h *history) check() findings {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := findings{}
	f.checkValues(h)
	f.checkPolls(h.polls)
	f.checkSendOrder(h.sends)
	f.checkNeverFalls(watermarkRegression, h.watermarks, h.watermarks)
	f.checkNeverFalls(groupRegression, h.commits, h.positions)
	f.checkNeverFalls(groupRegression, h.kafkaCommits, h.kafkaPositions)
	var starts, ends []reading
	for _, s := range h.sends {
		if s.Outcome == testcluster.Acked {
			starts = append(starts, reading{s.period, s.value, s.partition, s.Offset})
			ends = append(ends, reading{s.period, s.value, s.partition, s.Offset + 1})
		}
	}
	f.checkNeverFalls(supersededAck, ends, starts)
	f.checkNeverFalls(staleRead, ends, h.watermarks)
	if err := h.drainedLocked(); err != nil {
		f.add(stuckConsumer, "%v", err)
	}
	return f
}

// checkValues compares the acknowledgements, the reads and the final logs.
func (f findings) checkValues(h *history) {
	isFinal := map[placement]bool{} // has a key for everything that was observed
	readEnd := map[int]int64{}
	observe := func(partition int, records []testcluster.Record, final bool) {
		for _, r := range records {
			isFinal[placement{address{partition, r.Offset}, r.Value}] = final
			readEnd[partition] = max(readEnd[partition], r.Offset+1)
		}
	}
	for _, p := range h.polls {
		observe(p.partition, p.records, false)
	}
	for at := range h.sighted {
		isFinal[at] = false
	}
	for partition, records := range h.final {
		observe(partition, records, true)
	}
	sent := map[string]*send{}
	for i, s := range h.sends {
		sent[s.value] = &h.sends[i]
		if at := (placement{address{s.partition, s.Offset}, s.value}); s.Outcome == testcluster.Acked && !isFinal[at] {
			isFinal[at] = false
		}
	}
	values, addresses := map[address]string{}, map[string]address{}
	for at, final := range isFinal {
		if other, ok := values[at.address]; ok {
			f.add(inconsistentOffsets, "%s has %q and %q", at.address, other, at.value)
		}
		if other, ok := addresses[at.value]; ok {
			f.add(duplicate, "%q is at %s and %s", at.value, other, at.address)
		}
		values[at.address], addresses[at.value] = at.value, at.address
		_, complete := h.final[at.partition]
		switch s := sent[at.value]; {
		case s != nil && s.Outcome == testcluster.Refused:
			f.add(abortedRead, "%s has %s", at.address, s)
		case !complete:
		case s == nil || s.partition != at.partition:
			f.add(phantom, "%s has %q", at.address, at.value)
		case final:
		case s.Outcome != testcluster.Acked:
			f.add(lostRead, "%s had %s", at.address, s)
		case at.offset < readEnd[at.partition]:
			f.add(lostWrite, "%s", s)
		default:
			f.add(unseen, "%s", s)
		}
	}
}

// checkPolls checks that each consumer receives consecutive offsets. A group may go back, but must not skip a record.
func (f findings) checkPolls(polls []poll) {
	positions := map[cursor]int64{}
	for _, p := range polls {
		at := cursor{p.consumer, p.partition}
		next, back, skip := positions[at], nonmonotonicPoll, pollSkip
		for i, r := range p.records {
			switch {
			case r.Offset > next:
				f.add(skip, "%s read %s instead of offset %d", p.consumer, address{p.partition, r.Offset}, next)
			case r.Offset < next && (i > 0 || !p.inGroup):
				f.add(back, "%s read %s instead of offset %d", p.consumer, address{p.partition, r.Offset}, next)
			}
			next, back, skip = r.Offset+1, intNonmonotonicPoll, intPollSkip
		}
		if !p.inGroup || next > positions[at] {
			positions[at] = next
		}
	}
}

// checkSendOrder checks that the acknowledged records of each producer are in the order of their requests.
func (f findings) checkSendOrder(sends []send) {
	last := map[cursor]send{}
	for _, s := range slices.SortedFunc(slices.Values(sends), func(a, b send) int { return cmp.Compare(a.sequence, b.sequence) }) {
		if s.Outcome != testcluster.Acked {
			continue
		}
		at := cursor{s.producer, s.partition}
		if before, ok := last[at]; ok && s.Offset <= before.Offset {
			f.add(nonmonotonicSend, "%s follows %s", s, before)
		}
		last[at] = s
	}
}

// checkNeverFalls reports each reading that is below a bound which was complete before the reading began.
func (f findings) checkNeverFalls(kind anomaly, bounds, readings []reading) {
	bounds = slices.SortedFunc(slices.Values(bounds), func(a, b reading) int { return a.end.Compare(b.end) })
	highest := map[int]reading{}
	for _, r := range slices.SortedFunc(slices.Values(readings), func(a, b reading) int { return a.begin.Compare(b.begin) }) {
		for ; len(bounds) > 0 && bounds[0].end.Before(r.begin); bounds = bounds[1:] {
			if b := bounds[0]; b.offset > highest[b.partition].offset {
				highest[b.partition] = b
			}
		}
		if b, ok := highest[r.partition]; ok && r.offset < b.offset {
			f.add(kind, "%s got %s between %s and %s, but %s had reached %d at %s",
				r.by, address{r.partition, r.offset}, clock(r.begin), clock(r.end), b.by, b.offset, clock(b.end))
		}
	}
}
