package catalog

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
)

func TestChangeStatesFencesRemovedBrokersAndRefusesAnOldRoster(t *testing.T) {
	ctx := t.Context()
	s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "metadata")})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	want := func(what string, wanted bool) func(bool, error) {
		return func(done bool, err error) {
			if err != nil || done != wanted {
				t.Fatalf("%s: %t, %v", what, done, err)
			}
		}
	}
	want("found", true)(FoundCluster(ctx, s, Cluster{ID: "c", Level: 2}))
	for id := range int32(2) {
		want("join", true)(UpdateBroker(ctx, s, Broker{ID: id, Incarnation: 1}))
	}
	roster, _ := ReadRoster(ctx, s)
	removal, drain := slices.Clone(roster), slices.Clone(roster)
	removal[0].Removed, drain[1].Draining = true, true
	want("remove", true)(ChangeStates(ctx, s, roster, removal))
	want("drain at the same time", false)(ChangeStates(ctx, s, roster, drain))
	want("register at the same time", false)(UpdateBroker(ctx, s, roster[0]))
	members, err := Members(ctx, s)
	if err != nil || len(members) != 1 || members[0].ID != 1 || members[0].Draining {
		t.Errorf("members %+v, %v", members, err)
	}
}
