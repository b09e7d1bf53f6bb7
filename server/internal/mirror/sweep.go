package mirror

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// messageOverhead is the number of bytes that a message needs in memory, apart from its contents.
	messageOverhead = 128
	// closingTripsMax limits the round trips that close the holes between the messages that a sweep has found.
	closingTripsMax = 8
)

// pace is what the last round trip has shown about a stream.
type pace struct {
	gets, getsPeak int           // the number of requests to send at once, and its highest value
	stride         record.Offset // the mean distance between messages
}

// sweep reads a range of a stream in few round trips. A request returns the first message from an offset on, so the
// requests of one trip are as far apart as the messages. Later trips read the holes that this leaves.
type sweep struct {
	*pace
	bytesMax, usualBytes int
	isLate               func() bool
	get                  func(starts []record.Offset) ([]*message, error) // see jetStreamSource.get

	unread offsetrange.List
	found  map[record.Offset]*message
	bytes  int
	end    record.Offset // after the highest message
}

// read returns all messages of a range that are below next.
func (s *sweep) read(within offsetrange.Range) (all []*message, next record.Offset, _ error) {
	s.found = make(map[record.Offset]*message)
	if within.From < within.To {
		s.unread = offsetrange.List{within}
	}
	for isDone := false; len(s.unread) > 0 && !isDone; {
		if err := s.trip(within.To); err != nil {
			return nil, 0, err
		}
		// Large messages may fail the next attempt with more requests, which must not discard this progress.
		isDone = s.gets > s.getsPeak || s.bytes >= s.bytesMax || s.isLate()
		s.getsPeak = max(s.getsPeak, s.gets)
	}
	for i := 0; i < closingTripsMax && len(s.unread) > 0 && s.unread[0].From < s.end && s.bytes < 2*s.bytesMax; i++ {
		before := *s.pace
		if err := s.trip(s.end); err != nil {
			return nil, 0, err
		}
		if len(s.unread) == 0 || s.unread[0].From >= s.end { // the last holes say little about the stream
			*s.pace = before
		}
		s.gets = max(s.gets, before.gets)
	}
	next = within.To
	if len(s.unread) > 0 {
		next = s.unread[0].From
	}
	for _, off := range slices.Sorted(maps.Keys(s.found)) {
		if off < next {
			all = append(all, s.found[off])
		}
	}
	return all, next, nil
}

// trip sends requests for unread offsets below a limit. It sends more requests at once while they return different,
// small messages.
func (s *sweep) trip(limit record.Offset) error {
	var starts []record.Offset
	for _, hole := range s.unread {
		for off := hole.From; off < min(hole.To, limit) && len(starts) < max(s.gets, 1); off += max(s.stride, 1) {
			starts = append(starts, off)
		}
	}
	responses, err := s.get(starts)
	if err != nil {
		*s.pace = pace{}
		return err
	}
	var read offsetrange.List
	end := s.unread[len(s.unread)-1].To
	largest := messageOverhead + s.usualBytes
	distinct, added := 0, 0
	for i, m := range responses {
		if read.Contains(starts[i]) { // an earlier response has covered it
			continue
		}
		if m == nil || m.offset() >= end {
			read = read.Add(offsetrange.Range{From: starts[i], To: end})
			break
		}
		read = read.Add(offsetrange.Range{From: starts[i], To: m.offset() + 1})
		size := messageOverhead + len(m.Header) + len(m.Data)
		largest = max(largest, size)
		distinct++
		if s.found[m.offset()] == nil {
			s.found[m.offset()] = m
			s.bytes += size
			s.end = max(s.end, m.offset()+1)
			added++
		}
	}
	before := s.unread.Count()
	s.unread = s.unread.Without(read)
	if added > 0 {
		s.stride = record.Offset((before - s.unread.Count()) / int64(added))
	}
	s.gets = min(2*distinct, s.bytesMax/largest, getsMax)
	return nil
}
