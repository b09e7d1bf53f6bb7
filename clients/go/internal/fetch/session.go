package fetch

import "github.com/trunkline-mq/trunkline/protocol/record"

// sessionPartitionsMin is the number of partitions from which a FETCH names only those that have changed. The server then
// follows the others like a subscription, and does not ask their replicas again.
const sessionPartitionsMin = 32

// sessionItemsMax is the server's limit for the listed and the forgotten partitions of a request together.
const sessionItemsMax = 1 << 14

// session has the partitions that the server keeps for a connection. The zero value is no session.
type session struct {
	kept        map[key]keptPartition
	requests    int  // so far
	isConfirmed bool // the server has opened the session, which tlfake never does
}

type keptPartition struct {
	from    record.Offset
	request int // the last that has wanted it
	index   int // in that request's partitions
}

// The values of "session" in a request.
const (
	sessionOpens     = "open"
	sessionContinues = "continue"
)

// advance notes the partitions of the next request, and sets their isKept. It returns the request's value for "session",
// which may be empty, and the partitions to forget. If listsAll is true, the request does not continue the session.
func (s *session) advance(all []requested, listsAll bool) (mode string, forgotten []key) {
	if len(all) < sessionPartitionsMin {
		*s = session{}
		return "", nil
	}
	if s.kept == nil {
		s.kept = make(map[key]keptPartition, len(all))
	}
	s.requests++
	for i := range all {
		a := &all[i]
		before, isKnown := s.kept[a.partition.key]
		a.isKept = isKnown && before.from == a.from
		s.kept[a.partition.key] = keptPartition{a.from, s.requests, i}
	}
	if len(s.kept) > len(all) {
		for k, p := range s.kept {
			if p.request != s.requests {
				forgotten = append(forgotten, k)
				delete(s.kept, k)
			}
		}
	}
	if listsAll || !s.isConfirmed || len(all)+len(forgotten) > sessionItemsMax {
		return sessionOpens, nil
	}
	return sessionContinues, forgotten
}
