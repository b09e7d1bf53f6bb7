package coordinator

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// roleStore has only the link of the mirror m.
type roleStore struct {
	emptyStore
	role switchover.Role
}

func (s *roleStore) List(_ context.Context, prefix string) (metadata.Snapshot, error) {
	return metadata.Snapshot{Entries: []metadata.Entry{{Key: prefix + "links", Value: fmt.Appendf(nil, `{"m":{"role":%q}}`, s.role)}}}, nil
}

func (f *fixture) setRole(role switchover.Role) {
	_, err := f.c.env.broker.Links().Load(f.Context(), &roleStore{role: role})
	f.expect("error of the links", err, nil)
}

func TestFencedGroupRefusesChangesUntilTheFenceIsLifted(t *testing.T) {
	runRows(t, map[string]func(*fixture) *errcode.Error{
		"join":                func(f *fixture) *errcode.Error { return f.tryJoin("m", "ann", new(fakeMember)) },
		"deletion":            func(f *fixture) *errcode.Error { return f.c.Delete(f.Context(), groupName, false) },
		"deletion of offsets": func(f *fixture) *errcode.Error { return f.c.DeletePositions(f.Context(), groupName, "t") },
		"commit of a Kafka client": func(f *fixture) *errcode.Error {
			_, fault := f.c.CommitKafka(f.Context(), groupName, kafkaCommit("", -1, 3))
			return fault
		},
		"creation": func(f *fixture) *errcode.Error {
			_, fault := f.c.CommitKafka(f.Context(), "other", kafkaCommit("", -1, 3))
			return fault
		},
	}, func(f *fixture, change func(*fixture) *errcode.Error) {
		f.apply(commitAt(1))
		f.setRole(switchover.Fenced)
		f.expect("response in the fence", codeOf(change(f)), errcode.TopicMirrored)
		f.expectStored("1")
		f.setRole(switchover.Primary)
		f.must(change(f))
	})
}

func TestFenceRefusesTheCommitOfAMember(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("", "")
		m := f.join()
		f.setRole(switchover.Fenced)
		f.expect("response in the fence", f.commit(m, 2), errcode.TopicMirrored)
		f.expectStored("0")
		f.setRole(switchover.Primary)
		f.expect("response afterwards", f.commit(m, 2), "")
	})
}

func TestFenceStopsAcknowledgementsAndDeliveries(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"ack_wait=1s max_deliver=2", "")
		r := f.subscribe()
		first := r.delivery(0)
		r.got = nil
		f.setRole(switchover.Fenced)
		f.expect("response in the fence", codeOf(f.c.Acknowledge(f.Context(), &Ack{Of: first})), errcode.TopicMirrored)
		f.pass(time.Minute)
		f.expect("delivered in the fence", r.got, offsets{})
		f.expectStored("0")
		f.setRole(switchover.Primary)
		f.pass(time.Minute)
		f.expect("delivered afterwards", r.got, offsets{0, 1, 2, 3, 4})
	})
}
