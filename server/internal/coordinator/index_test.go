package coordinator

import (
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestRegistryFindsOnlyTheConcernedGroups(t *testing.T) {
	r := stalledCoordinator(t).groups
	for name, filter := range map[string]string{"s:a": "s.a", "s:b": "s.b", "s:all": "", "t:a": "s.a", "*:any": ""} {
		set := group.QueueSettings()
		set.Records.Filter = filter
		g := r.newGroup(catalog.Group{Name: name, Settings: set.Text()})
		r.addLocked(g)
	}
	check := func(found []*Group, want string) {
		t.Helper()
		var names []string
		for _, g := range slices.SortedFunc(slices.Values(found), compareNames) {
			names = append(names, g.meta.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	check(r.consumersOf("s", nil), "s:a s:all s:b")
	check(r.readersOf("s", []string{"s.a"}), "*:any s:a s:all")
	check(r.readersOf("t", nil), "*:any t:a")
	check(r.concernedBy("t"), "*:any t:a")

	altered := r.get("s:a")
	altered.set.Records.Filter = "s.c"
	altered.set.Records.DeadLetter = "t"
	r.reindex(altered)
	r.remove(r.get("s:all"))
	check(r.consumersOf("s", []string{"s.a"}), "")
	check(r.consumersOf("s", []string{"s.b", "*.c"}), "s:a s:b")
	check(r.concernedBy("t"), "*:any s:a t:a")
}
