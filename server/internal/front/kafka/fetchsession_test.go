package kafka

import (
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestFetchSessionFollowsItsEpochs(t *testing.T) {
	open := fetchSession{id: 7, epoch: 3}
	for name, row := range map[string]struct {
		before        fetchSession
		version       int16
		id, epoch     int32
		isIncremental bool
		refusal       *kerr.Error
		nextEpoch     int32 // 0: no session
	}{
		"without a session":    {fetchSession{}, 12, 0, -1, false, nil, 0},
		"an old version":       {open, 6, 0, 0, false, nil, 0},
		"opened":               {fetchSession{}, 7, 0, 0, false, nil, 1},
		"replaced":             {open, 12, 7, 0, false, nil, 1},
		"closed":               {open, 12, 7, -1, false, nil, 0},
		"continued":            {open, 12, 7, 3, true, nil, 4},
		"after the last epoch": {fetchSession{id: 7, epoch: math.MaxInt32}, 12, 7, math.MaxInt32, true, nil, 1},
		"another id":           {open, 12, 8, 3, false, kerr.FetchSessionIDNotFound, 3},
		"no id":                {fetchSession{}, 12, 0, 1, false, kerr.FetchSessionIDNotFound, 0},
		"another epoch":        {open, 12, 7, 2, false, kerr.InvalidFetchSessionEpoch, 3},
		"ids instead of names": {open, 13, 7, 3, false, kerr.FetchSessionTopicIDError, 3},
	} {
		s := row.before
		isIncremental, refusal := s.advance(&kmsg.FetchRequest{Version: row.version, SessionID: row.id, SessionEpoch: row.epoch})
		if isIncremental != row.isIncremental || refusal != row.refusal || s.epoch != row.nextEpoch || (s.id > 0) != (row.nextEpoch > 0) {
			t.Errorf("%s: incremental %t, refusal %v, then %+v", name, isIncremental, refusal, s)
		}
	}
}
