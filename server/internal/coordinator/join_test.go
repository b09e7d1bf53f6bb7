package coordinator

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// unusedMember is a client that gets no calls.
type unusedMember struct{ Member }

func TestFirstJoinOfATermKeepsTopicsOfAbsentMembers(t *testing.T) {
	c := stalledCoordinator(t)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	c.env.ctx = ended // no tick runs
	meta := catalog.Group{Name: "billing", ID: "1", Settings: group.DefaultSettings().Text()}
	away := group.StoredMember{ID: "away", Patterns: []string{"refunds"}, Session: time.Hour}
	c.groups.replace([]catalog.Group{meta}, nil, nil)
	g := c.groups.get(meta.Name)
	stored := &entry.State{Membership: entry.Membership{Members: []group.StoredMember{away}}}
	g.state.Restore(time.Now(), 1, nil, stored.Members)
	g.topics.restoreLocked(stored)
	c.env.stateLog.Serve()

	r := request.Join{Group: meta.Name, Patterns: []string{"orders"}, Session: request.SessionDefault}
	from := Joiner{Refusal: func(bool) *errcode.Error { return nil }}
	m, _, err := c.Join(t.Context(), r, from, unusedMember{})
	if err != nil {
		t.Fatal(err)
	}
	if got := m.group.topics.patternsLocked(); !slices.Equal(got, []string{"orders", "refunds"}) {
		t.Errorf("the group reads %v", got)
	}
}

func TestJoinAdmitsOnlyPermittedAndCompatibleMembers(t *testing.T) {
	type row struct {
		before  func(*fixture)
		user    string
		refusal *errcode.Error
		want    errcode.Code
	}
	runRows(t, map[string]row{
		"id of the same user":       {before: addMember, user: "ann"},
		"id of another user":        {before: addMember, user: "bob", want: errcode.NotAllowed},
		"stored id of another user": {before: func(f *fixture) { f.apply(addMember, (*fixture).restart) }, user: "bob", want: errcode.NotAllowed},
		"users are turned off":      {before: addMember},
		"no permission":             {refusal: errRefused, want: errcode.NotAllowed},
		"id of a Kafka member":      {before: addConsumerMember, user: "ann", want: errcode.NotAllowed},
		"classic members":           {before: addClassicMember, want: errcode.BadSetting},
		"shared records":            {before: createSharing, want: errcode.BadSetting},
		"deletion in progress":      {before: func(f *fixture) { f.apply(commitAt(1), beginDeletion) }, want: errcode.UnknownGroup},
		"term has ended":            {before: endTerm, want: ErrMoved.Code},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		f.expect("response", codeOf(f.tryJoin("m", row.user, &fakeMember{refusal: row.refusal})), row.want)
	})
}

func createSharing(f *fixture) { f.create(sharing, "") }
func beginDeletion(f *fixture) { f.group().deleted = true }
func endTerm(f *fixture)       { f.c.env.stateLog.Close(ErrMoved) }

func TestCommitStoresOnlyValidOffsetsOfTheOwner(t *testing.T) {
	type row struct {
		before  func(*fixture) // after a commit of offset 2
		next    record.Offset
		code    errcode.Code
		want    record.Offset
		skipped int64
	}
	runRows(t, map[string]row{
		"end of the log":              {nothing, 5, "", 5, 0},
		"after the end":               {nothing, 6, errcode.OffsetOutOfRange, 2, 0},
		"offline partition":           {takeOffline, 4, "", 4, 0},
		"over deleted records":        {trimTo(4), 4, "", 4, 2},
		"below the start":             {trimTo(4), 3, "", 3, 0},
		"full disk":                   {fillDisk, 4, errcode.StorageFull, 2, 0},
		"after a seek":                {seekTo(1), 4, errcode.StaleGeneration, 1, 0},
		"committed records were lost": {electUncleanly(1), 4, errcode.StaleGeneration, 1, 0},
		"read records were lost":      {electUncleanly(3), 4, errcode.StaleGeneration, 2, 0},
	}, func(f *fixture, row row) {
		m := f.join()
		f.commit(m, 2)
		unaware := *m
		f.apply(row.before)
		f.expect("response", f.commit(&unaware, row.next), row.code)
		f.expect("committed", f.committed(), offsets{row.want})
		f.expectStored(fmt.Sprint(row.want))
		f.expect("skipped", f.stored().Positions[onlyPartition].Skipped, row.skipped)
	})
}

func TestEndedMembershipChangesNothing(t *testing.T) {
	runRows(t, map[string]func(*fixture, *fakeMember){
		"replaced": func(f *fixture, m *fakeMember) { m.generation = f.join().generation },
		"silent": func(f *fixture, m *fakeMember) {
			m.idle = request.SessionDefault
			f.pass(m.idle)
		},
		"permission is revoked": func(f *fixture, m *fakeMember) {
			m.refusal = errRefused
			f.c.Expel(nil)
		},
		"group is deleted":        func(f *fixture, _ *fakeMember) { f.must(f.c.Delete(f.Context(), groupName, true)) },
		"coordinator is replaced": func(f *fixture, _ *fakeMember) { f.c.Retire() },
	}, func(f *fixture, end func(*fixture, *fakeMember)) {
		m := f.join()
		end(f, m)
		gone := group.ErrGone(groupName).Code
		f.expect("client is notified", m.hasEnded, true)
		f.expect("commit", f.commit(m, 3), gone)
		f.expect("accept", codeOf(m.Accept(m.generation)), gone)
		f.expect("leave", codeOf(m.Leave()), gone)
	})
}
