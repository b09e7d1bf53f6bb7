package balance

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestRestartAndRemovalKeepMajorityOfVoters(t *testing.T) {
	// Each letter is a broker: a running, down, unreachable or joining voter, or no voter. The first is to leave.
	for brokers, want := range map[string]struct{ restart, withOutage, removal bool }{
		"rrr":   {true, true, true},
		"rrd":   {},
		"rru":   {},
		"rrdj":  {},
		"drr":   {true, true, true},
		"nrrd":  {true, true, true},
		"rrrd":  {removal: true},
		"rrrrd": {true, true, true},
		"rrj":   {removal: true},
		"rr":    {withOutage: true, removal: true},
		"rn":    {withOutage: true},
	} {
		var s snapshot
		for id, kind := range brokers {
			m := broker.Member{LiveBroker: catalog.LiveBroker{ID: int32(id)}}
			if kind == 'u' {
				m.Down = errors.New("unreachable")
			}
			s.members = append(s.members, m)
			if kind != 'n' {
				s.voters = append(s.voters, metadata.Voter{Broker: m.ID, Running: kind != 'd', Joining: kind == 'j'})
			}
		}
		got := want
		got.restart = s.restartCheck(request.RestartCheck{}, nil).Safe
		if s.restartCheck(request.RestartCheck{}, nil).Lasting != (want.withOutage && !want.restart) {
			t.Errorf("%s: wrong advice about waiting", brokers)
		}
		got.withOutage = s.restartCheck(request.RestartCheck{AllowOffline: true}, nil).Safe
		got.removal = s.checkVotesForRemoval(0) == nil
		if got != want {
			t.Errorf("%s: got %+v, want %+v", brokers, got, want)
		}
	}
}
