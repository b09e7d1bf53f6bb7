package kafka

import (
	"math"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The epochs of a Fetch that lists all its partitions.
const (
	sessionOpens = 0
	sessionEnds  = -1
)

// fetchSession is the one session that a connection can have (KIP-227). The service has its partitions. The zero value
// is no session.
type fetchSession struct {
	id     int32
	epoch  int32 // of the next request
	hasIDs bool  // it names topics by their ids
}

// advance applies the session fields of a request. A refused request changes nothing.
func (s *fetchSession) advance(r *kmsg.FetchRequest) (isIncremental bool, refusal *kerr.Error) {
	hasIDs := r.Version >= fetchByID
	switch {
	case r.Version < fetchInSessions || r.SessionEpoch == sessionEnds:
		*s = fetchSession{}
	case r.SessionEpoch == sessionOpens:
		*s = fetchSession{id: 1 + rand.Int32N(math.MaxInt32), epoch: 1, hasIDs: hasIDs}
	case s.id == 0 || r.SessionID != s.id:
		return false, kerr.FetchSessionIDNotFound
	case r.SessionEpoch != s.epoch:
		return false, kerr.InvalidFetchSessionEpoch
	case hasIDs != s.hasIDs:
		return false, kerr.FetchSessionTopicIDError
	default:
		s.epoch = s.epoch%math.MaxInt32 + 1
		return true, nil
	}
	return false, nil
}
