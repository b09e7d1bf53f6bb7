package sourcing

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestCyclesFollowSubjects(t *testing.T) {
	from := func(name, origin, filter, destination string) Node {
		return Node{Name: name, Sources: []setting.Source{{Name: origin, Transforms: []setting.Transform{{Source: filter, Destination: destination}}}}}
	}
	republishing := func(name, subject, destination string) Node {
		return Node{Name: name, Subjects: []string{subject}, Republish: setting.Republish{Source: subject, Destination: destination}}
	}
	renaming := from("A", "B", "b.*", "")
	renaming.Transform = setting.Transform{Source: "b.*", Destination: "a.$1"}
	for name, c := range map[string]struct {
		nodes []Node
		want  int
	}{
		"chain":               {[]Node{from("A", "B", "", ""), from("B", "C", "", "")}, 0},
		"itself":              {[]Node{from("A", "A", "", "")}, 1},
		"itself, renamed":     {[]Node{from("A", "A", "a.*", "b.$1")}, 0},
		"each other":          {[]Node{from("A", "B", "", ""), from("B", "A", "a.>", "")}, 2},
		"separate subjects":   {[]Node{from("A", "B", "b.*", ""), from("B", "A", "a.*", "")}, 0},
		"narrowed on the way": {[]Node{from("A", "C", "c.*", ""), from("B", "A", "a.*", ""), from("C", "B", "", "")}, 0},
		"renamed back":        {[]Node{from("A", "B", "b.*", "a.$1"), from("B", "A", "a.*", "b.$1")}, 2},
		"stream's transform":  {[]Node{renaming, from("B", "A", "a.*", "b.$1")}, 2},
		"republishing":        {[]Node{republishing("A", "a.*", "b.$1"), republishing("B", "b.*", "a.$1")}, 2},
		"through a topic": {[]Node{{Name: "t", Subjects: []string{"t"}},
			{Name: "A", Sources: []setting.Source{{Name: "t"}}, Republish: setting.Republish{Source: "t", Destination: "t"}}}, 2},
		"second lap ends":    {[]Node{republishing("A", "a.*", "b.$1"), republishing("B", "b.failed", "a.retry")}, 0},
		"second lap repeats": {[]Node{republishing("A", "a.*", "b.$1"), republishing("B", "b.failed", "a.failed")}, 2},
		"known rest":         {[]Node{from("A", "B", "b.x.>", "a.y.>"), from("B", "A", "a.>", "b.>")}, 0},
		"known function":     {[]Node{from("A", "B", "b.x", "a.yx"), from("B", "A", "a.*", "b.{{left(1,1)}}")}, 0},
		"random token":       {[]Node{from("A", "B", "b.1", "a.x"), from("B", "A", "a.*", "b.{{random(2)}}")}, 2},
		"swapped tokens":     {[]Node{from("A", "A", "*.*", "$2.$1")}, 1},
		"growing subject":    {[]Node{from("A", "A", "a.>", "a.x.>")}, 1},
		"republishing ends":  {[]Node{republishing("A", "a.*", "b.$1"), republishing("B", "b.*", "c.$1")}, 0},
	} {
		if got := NewGraph(c.nodes).Cycles(); len(got) != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
