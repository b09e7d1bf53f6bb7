package manifest

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func footerOf(name string, base, next record.Offset, by Leader) *Footer {
	return &Footer{Upload: Upload{Object: Object{Name: name, Base: base, Next: next}}, Leader: by}
}

func TestRelistTakesOnlyObjectsThatCanBeCommitted(t *testing.T) {
	earlier, same, later := Leader{"a", 1}, Leader{"a", 2}, Leader{"a", 3}
	afterCommit := func(listed record.Offset, f *Footer) *Footer {
		f.Listed = listed
		return f
	}
	const hole = ""
	for _, row := range []struct {
		name  string
		found []*Footer
		want  []string
	}{
		{"a chain", []*Footer{footerOf("y", 40, 50, later), footerOf("x", 30, 40, same)}, []string{"x", "y"}},
		{"a gap", []*Footer{footerOf("x", 30, 40, same), footerOf("z", 50, 60, same)}, []string{"x"}},
		{"a gap in an upload", []*Footer{afterCommit(30, footerOf("y", 40, 50, same))}, nil},
		{"a gap before a commit", []*Footer{footerOf("y", 40, 50, same), afterCommit(50, footerOf("z", 50, 60, same))}, []string{hole, "y", "z"}},
		{"a gap of each kind", []*Footer{afterCommit(40, footerOf("y", 40, 50, same)), afterCommit(50, footerOf("z", 60, 70, same))}, []string{hole, "y"}},
		{"a commit of another owner", []*Footer{footerOf("y", 40, 50, same), afterCommit(50, footerOf("z", 50, 60, Leader{"b", 9}))}, nil},
		{"an earlier leader", []*Footer{footerOf("x", 30, 40, earlier)}, nil},
		{"another owner", []*Footer{footerOf("x", 30, 40, Leader{"b", 9})}, nil},
		{"a replaced object", []*Footer{footerOf("x", 30, 45, later), footerOf("old", 30, 40, same)}, []string{"x"}},
		{"a replaced successor", []*Footer{footerOf("x", 30, 40, later), footerOf("old", 40, 50, same)}, []string{"x"}},
	} {
		m := three()
		m.Epoch = same.Epoch
		m = m.Relist(row.found, 0, 0)
		var got []string
		for _, o := range m.From(30) {
			got = append(got, o.Name)
		}
		if _, err := Decode(m.Encode()); err != nil || !slices.Equal(got, row.want) {
			t.Errorf("%s: %v, want %v; %v", row.name, got, row.want, err)
		}
	}
}

func TestRelistStartsANewManifestAtTheFirstObject(t *testing.T) {
	m := New("a").Relist([]*Footer{footerOf("y", 40, 50, Leader{"a", 0}), footerOf("x", 30, 40, Leader{"a", 0})}, 0, 0)
	if m.Start != 30 || m.End != 50 || m.IsNew() {
		t.Errorf("%+v", m)
	}
}

func TestStraysStayAsLongAsTheInheritedRecords(t *testing.T) {
	replaced, stray := ObjectName(20, 99), ObjectName(40, 99)
	names := []string{replaced, stray}
	m := three()
	for _, owner := range []string{"b", "c"} {
		m, _ = m.TakeOver(owner, names)
	}
	m = m.Trim(29, 0)
	if garbage := m.Garbage(names); len(m.Strays) != 1 || !slices.Equal(garbage, []string{replaced}) {
		t.Errorf("the strays are %v, and the garbage is %v", m.Strays, garbage)
	}
	m = m.Trim(30, 0)
	if garbage := m.Garbage(names); !slices.Equal(garbage, names) {
		t.Errorf("after the last trim, the garbage is %v", garbage)
	}
}

func TestFooterIsFoundFromTheEndOfItsObject(t *testing.T) {
	want := footerOf("x", 30, 40, Leader{"a", 2})
	want.Last = Mark{40, 2, 7}
	want.Epochs = []EpochStart{{2, 30}}
	read := func(name string, object []byte) (*Footer, error) {
		from, bytes, err := FooterSpan(int64(len(object)), object[max(len(object)-FooterSizeBytes, 0):])
		if err != nil {
			return nil, err
		}
		return DecodeFooter(name, object[from:from+bytes])
	}
	object := want.Append([]byte("batches"))
	if got, err := read("x", object); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := read("y", object); !errors.Is(err, ErrDamaged) {
		t.Errorf("under another name: %v", err)
	}
	for size := range object {
		if _, err := read("x", object[:size]); !errors.Is(err, ErrDamaged) {
			t.Errorf("cut to %d bytes: %v", size, err)
		}
	}
}
