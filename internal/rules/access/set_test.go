package access

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

func TestWithAgreesWithAMapAndKeepsEarlierSets(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	model := map[string]*User{"root": {Name: "root"}}
	set := NewSet(model["root"])
	for round := range 300 {
		earlier, earlierModel := set, maps.Clone(model)
		var changed []string
		for _, n := range random.Perm(50)[:1+round%4] {
			name := strconv.Itoa(n)
			var u *User
			if model[name] == nil || random.IntN(2) == 0 {
				u = &User{Name: name, Token: fmt.Sprint(n, "-", round)}
			}
			model[name] = u
			set = set.With(name, u)
			changed = append(changed, name)
		}
		slices.Sort(changed)
		if got := set.Since(earlier).Users; !slices.Equal(got, changed) {
			t.Fatalf("round %d: changed %v, want %v", round, got, changed)
		}
		for name, u := range model {
			old := earlierModel[name]
			if set.User(name) != u || earlier.User(name) != old {
				t.Fatalf("round %d: wrong user %s", round, name)
			}
			if old != nil && old.Token != "" && set.Has(name, Credential{"token", old.Token}) != (old == u) {
				t.Fatalf("round %d: wrong token of %s", round, name)
			}
		}
	}
}

func TestChangeOfOneUserDoesNotCopyTheOthers(t *testing.T) {
	set := NewSet(&User{Name: "root", Admin: true, Token: "root"})
	for i := range 10_000 {
		name := strconv.Itoa(i)
		set = set.With(name, &User{Name: name, Token: name})
	}
	u := &User{Name: "5000a", Token: "5000a"}
	if n := testing.AllocsPerRun(1, func() { set.With(u.Name, u).Since(set) }); n > 500 {
		t.Errorf("%.0f allocations", n)
	}
}

func TestSinceReportsWhetherRightsMayBeLost(t *testing.T) {
	allow := Rule{Action: Consume, On: Topic(">")}
	deny := Rule{Action: Consume, On: Topic("a"), Deny: true}
	for name, row := range map[string]struct {
		before, after *User
		onlyAdds      bool
	}{
		"added":         {nil, &User{}, true},
		"granted":       {&User{Rules: []Rule{deny}}, &User{Rules: []Rule{deny, allow}}, true},
		"denied":        {&User{Rules: []Rule{allow}}, &User{Rules: []Rule{allow, deny}}, false},
		"revoked":       {&User{Rules: []Rule{allow}}, &User{}, false},
		"rule replaced": {&User{Rules: []Rule{allow}}, &User{Rules: []Rule{deny}}, false},
		"demoted":       {&User{Admin: true}, &User{}, false},
		"removed":       {&User{}, nil, false},
		"added again":   {&User{ID: "a#1"}, &User{ID: "a#2"}, false},
	} {
		earlier := NewSet(&User{Name: "root"}).With("a", row.before)
		if got := earlier.With("a", row.after).Since(earlier); got.OnlyAdds != row.onlyAdds {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestIndexFindsOnlyTheItemsOfChangedUsers(t *testing.T) {
	x := make(Index[int])
	for item, login := range []string{"", "guest", "a", "a"} {
		x.Add(login, item)
	}
	x.Remove("a", 3)
	for want, change := range map[string]Change{
		"[2]":     {Users: []string{"a", "b"}},
		"[0 1]":   {Users: []string{"guest"}},
		"[0 1 2]": {Everybody: true},
	} {
		got := x.Affected(change, "guest")
		slices.Sort(got)
		if fmt.Sprint(got) != want {
			t.Errorf("%+v: got %v, want %s", change, got, want)
		}
	}
}
