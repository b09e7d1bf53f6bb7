package catalog

import (
	"reflect"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
)

func TestLinksPutKeepsOtherLinksAndRefusesAStaleVersion(t *testing.T) {
	s := open(t)
	read := func() Links {
		t.Helper()
		all, err := ReadLinks(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	put := func(all Links, mirror string, l switchover.Link, want bool) {
		t.Helper()
		if isStored, err := all.Put(t.Context(), s, mirror, l); err != nil || isStored != want {
			t.Fatalf("%s is stored: %t, %v", mirror, isStored, err)
		}
	}
	fenced := switchover.Link{State: switchover.State{Role: switchover.Fenced, Term: 2}, Peer: "p", Brokers: []string{"a:1"}}
	partial := switchover.Link{State: switchover.State{Role: switchover.Standby}, IsPartial: true}
	none := read()
	put(none, "a", fenced, true)
	put(none, "b", partial, false)
	one := read()
	put(one, "b", partial, true)
	put(one, "a", partial, false)
	if got := read().Links; !reflect.DeepEqual(got, switchover.Links{"a": fenced, "b": partial}) || len(one.Links) != 1 {
		t.Errorf("got %+v, and earlier %+v", got, one.Links)
	}
}
