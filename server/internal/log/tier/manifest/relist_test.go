package manifest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// unlisted is an object in the bucket. Without a leader, its footer is damaged.
type unlisted struct {
	base, next record.Offset
	by         Leader
	listed     record.Offset
}

func find(all ...unlisted) (found Unlisted) {
	for i, u := range all {
		name := ObjectName(u.base, uint64(100+i))
		found.Names = append(found.Names, name)
		if u.by != (Leader{}) {
			object := Object{Name: name, Base: u.base, Next: u.next}
			found.Footers = append(found.Footers, &Footer{Upload: Upload{Object: object}, Leader: u.by, Listed: u.listed})
		}
	}
	return found
}

// describe names the objects from an offset on.
func describe(m *Manifest, from record.Offset) string {
	var words []string
	for _, o := range m.From(from) {
		if o.IsHole() {
			words = append(words, "hole")
		}
		words = append(words, fmt.Sprintf("%d-%d", o.Base, o.Next))
	}
	for _, name := range m.Strays {
		base, _ := BaseOf(name)
		words = append(words, fmt.Sprint("stray ", base))
	}
	return strings.Join(words, " ")
}

func TestCompleteListsOnlyObjectsThatCanBeCommitted(t *testing.T) {
	earlier, same, later, foreign, damaged := Leader{"a", 1}, Leader{"a", 2}, Leader{"a", 3}, Leader{"b", 9}, Leader{}
	for _, row := range []struct {
		name  string
		found []unlisted
		want  string
	}{
		{"a chain", []unlisted{{30, 40, same, 30}, {40, 50, later, 40}}, "30-40 40-50"},
		{"an interrupted upload", []unlisted{{30, 40, same, 30}, {50, 60, same, 30}}, "30-40 stray 50"},
		{"a gap before a commit", []unlisted{{40, 50, same, 30}, {50, 60, same, 50}}, "hole 30-40 40-50 50-60"},
		{"a gap of each kind", []unlisted{{50, 60, same, 40}}, "hole 30-40 stray 50"},
		{"a damaged footer", []unlisted{{30, 40, damaged, 30}, {40, 50, same, 40}}, "hole 30-40 40-50"},
		{"a damaged last footer", []unlisted{{30, 40, damaged, 30}}, "stray 30"},
		{"an earlier leader", []unlisted{{30, 40, earlier, 30}}, "stray 30"},
		{"another owner", []unlisted{{30, 40, foreign, 30}, {40, 50, foreign, 40}}, "stray 30 stray 40"},
		{"a replaced object", []unlisted{{30, 45, later, 30}, {30, 40, same, 30}}, "30-45"},
		{"a replaced successor", []unlisted{{30, 40, later, 30}, {40, 50, same, 30}}, "30-40 stray 40"},
		{"a repair", []unlisted{{30, 40, later, 50}, {40, 50, same, 40}}, "30-40 40-50"},
	} {
		m := three()
		m.Epoch = same.Epoch
		m = m.Complete(find(row.found...), 0)
		if _, err := Decode(m.Encode()); err != nil || describe(&m, 30) != row.want {
			t.Errorf("%s: %q, want %q; %v", row.name, describe(&m, 30), row.want, err)
		}
	}
}

func TestRelistStartsANewManifestWhereTheLogBegan(t *testing.T) {
	by := Leader{"a", 0}
	for _, row := range []struct {
		first unlisted
		start record.Offset // in the last footer
		want  string
	}{
		{unlisted{30, 40, by, 30}, 30, "30-40 40-50"},
		{unlisted{30, 40, by, 30}, 35, "30-40 40-50"},
		{unlisted{30, 40, by, 30}, 10, "hole 10-30 30-40 40-50"},
		{unlisted{0, 40, Leader{}, 0}, 0, "hole 0-40 40-50"},
	} {
		found := find(row.first, unlisted{40, 50, by, 40})
		found.Footers[len(found.Footers)-1].Start = row.start
		m := New("a").Relist(found, 0)
		if got := describe(&m, 0); got != row.want || m.Start != m.Objects[0].Base {
			t.Errorf("%q from %d, want %q", got, m.Start, row.want)
		}
	}
}

func TestRelistTakesAnObjectThatATrimHasEntered(t *testing.T) {
	by := Leader{"a", 0}
	m := three().Trim(35, 0)
	found := find(unlisted{30, 33, by, 30}, unlisted{33, 40, by, 30}, unlisted{40, 50, by, 30})
	if !m.MayLack(found.Names[1], 50) || m.MayLack(m.Expired[0].Name, 50) {
		t.Error("only the expired objects are known")
	}
	m = m.Complete(found, 0)
	if _, err := Decode(m.Encode()); err != nil || describe(&m, 0) != "33-40 40-50" {
		t.Errorf("%q, %v", describe(&m, 0), err)
	}
}

func TestStraysExpireWithTheFirstLaterRecord(t *testing.T) {
	found := find(unlisted{40, 50, Leader{"a", 0}, 30})
	m := three().Complete(found, 0).Trim(30, 1).Sweep(1)
	if garbage := m.Garbage(found.Names); garbage != nil {
		t.Errorf("without the earlier records, the garbage is %v", garbage)
	}
	m = m.Trim(31, 2)
	if garbage := m.Garbage(found.Names); garbage != nil {
		t.Errorf("before the delay, the garbage is %v", garbage)
	}
	m = m.Sweep(2)
	if garbage := m.Garbage(found.Names); !slices.Equal(garbage, found.Names) {
		t.Errorf("at the end, the garbage is %v", garbage)
	}
}
