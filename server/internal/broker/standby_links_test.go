package broker

import (
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// setRole stores the role of the mirror m.
func (f *fixture) setRole(role switchover.Role) {
	f.Helper()
	f.must(f.links.Change(f.Context(), "m", func(l *switchover.Link) *errcode.Error {
		l.Role = role
		return nil
	}))
}

func TestFenceRefusesChangesUntilItIsLifted(t *testing.T) {
	for name, change := range map[string]func(f *fixture) error{
		"write": func(f *fixture) error { return f.produce(batchOf(0, 1)) },
		"trim":  func(f *fixture) error { _, err := Trim(f.Context(), f.part(0), 1); return err },
		"setting": func(f *fixture) error {
			return f.AlterTopic(f.Context(), "t", Alteration{Settings: changing("sync=never")})
		},
		"partitions": func(f *fixture) error {
			return f.AlterTopic(f.Context(), "t", Alteration{Partitions: 3, AcceptReorder: true})
		},
		"deletion": func(f *fixture) error { return f.DeleteTopic(f.Context(), "t", "") },
		"creation": func(f *fixture) error {
			_, err := f.CreateTopic(f.Context(), "u", NewTopic{Partitions: 1, Set: setting.Defaults()})
			return err
		},
		"group or user": func(f *fixture) error {
			done, fault := f.links.Admit("it is read-only")
			if fault == nil {
				done()
			}
			return fault
		},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("")
			f.setRole(switchover.Fenced)
			f.wantCode(change(f), errcode.TopicMirrored)
			f.setRole(switchover.Primary)
			f.wantCode(change(f), "")
		})
	}
}

func TestCreationDependsOnTheRole(t *testing.T) {
	standby := switchover.State{Role: switchover.Standby}
	for name, row := range map[string]struct {
		link switchover.Link
		want errcode.Code
	}{
		"standby":        {switchover.Link{State: standby}, ""},
		"former primary": {switchover.Link{State: standby, WasPrimary: true}, errcode.TopicMirrored},
		"rejoining":      {switchover.Link{State: switchover.State{Role: switchover.Rejoining}}, errcode.TopicMirrored},
	} {
		runRow(t, name, func(f *fixture) {
			f.must(f.links.Change(f.Context(), "m", func(l *switchover.Link) *errcode.Error { *l = row.link; return nil }))
			_, err := f.CreateTopic(f.Context(), "t", NewTopic{Partitions: 1, Set: setting.Defaults()})
			f.wantCode(err, row.want)
			_, err = f.groups.Ensure(f.Context(), 0, setting.Defaults())
			f.must(err)
		})
	}
}

func TestFenceIsConfirmedOnlyAfterEarlierChanges(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("")
		openTransaction(f)
		done, fault := f.links.Admit("it is read-only")
		f.wantCode(fault, "")
		f.setRole(switchover.Fenced)
		f.wantCode(f.links.ConfirmBrokers(f.Context()), noCode)
		done()
		f.must(f.links.ConfirmBrokers(f.Context()))
		f.wantCode(f.links.ConfirmLeaders(f.Context()), noCode)
		transactions := f.part(0).Transactions()
		_, fault = transactions.EndUnended(f.Context(), transactions.Open()[0], true)
		f.wantCode(fault, "")
		f.must(f.links.ConfirmLeaders(f.Context()))
	})
}

func TestAdoptedTopicContinuesItsLogAndIsPromotedAgain(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.create("").Meta.ID
		r := &mirroring.Topic{Name: "t", ID: id, Partitions: 2, Adopts: true, State: mirroring.State{Mirror: "m", Source: "s", Cluster: "c"}}
		put := func() error { _, err := f.Mirrors().Put(f.Context(), r, setting.Defaults()); return err }
		f.setRole(switchover.Fenced)
		f.wantCode(put(), errcode.StorageUnavailable)
		f.setRole(switchover.Rejoining)
		f.must(put())
		f.wantCode(f.writeRestored(3, 5, 0), "")
		f.setRole(switchover.Standby)
		f.wantCode(f.produce(batchOf(0, 1)), errcode.TopicMirrored)

		f.wantError(f.Mirrors().PrepareHandover(f.Context(), "m", map[string][]record.Offset{"t": {6, 0}}, nil), errCopyChanged)
		f.must(f.Mirrors().PrepareHandover(f.Context(), "m", map[string][]record.Offset{"t": {5, 0}}, nil))
		f.setRole(switchover.Promoting)
		f.must(f.Mirrors().PromoteAll(f.Context(), "m"))
		state := f.stored().Mirror
		equal(f, "ends of the handover", state.Describe().Handover.Ends, "[5 0]")
		f.wantCode(f.produce(batchOf(0, 1)), "")
		synctest.Wait()
	})
}

func TestFenceStaysUntilTheBrokerServesAnAdoptedTopicAsACopy(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("")
		f.setRole(switchover.Rejoining)
		f.editStored(func(m *catalog.Topic) { m.Mirror = mirroring.State{Mirror: "m", Source: "s", Cluster: "c"} })
		links, err := catalog.ReadLinks(f.Context(), f.store)
		f.must(err)
		_, err = links.Put(f.Context(), f.store, "m", switchover.Link{State: switchover.State{Role: switchover.Standby}})
		f.must(err)
		_, err = f.links.Refresh(f.Context())
		f.wantCode(f.produce(batchOf(0, 1)), errcode.TopicMirrored)
		f.wantCode(err, errcode.StorageUnavailable)

		f.must(f.reconcile(f.Context()))
		_, err = f.links.Refresh(f.Context())
		f.must(err)
		equal(f, "fence", f.links.Fence(), "")
		f.wantCode(f.produce(batchOf(0, 1)), errcode.TopicMirrored)
	})
}

func TestCopyNamesItsSourceClusterForBridges(t *testing.T) {
	for name, row := range map[string]struct {
		clusters []string
		want     string
	}{
		"first copy":       {nil, "[c]"},
		"restored source":  {[]string{"a"}, "[a c]"},
		"third switchover": {[]string{"c", "a"}, "[c a]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.setRole(switchover.Standby)
			r := mirroredTopic()
			r.State.Cluster = "c"
			r.Details = &testBackup().Topic
			r.Details.Bridging.Clusters = row.clusters
			_, err := f.Mirrors().Put(f.Context(), r, setting.Defaults())
			f.must(err)
			equal(f, "clusters", f.stored().Bridging.Clusters, row.want)
		})
	}
}
