package manifest

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const mib = 1 << 20

// three has objects of ten offsets and one MiB, written at the seconds 1, 2 and 3.
func three() Manifest {
	m := Manifest{Owner: "a", End: 30}
	for i := range record.Offset(3) {
		m.Objects = append(m.Objects, Object{Name: ObjectName(10*i, 1), Base: 10 * i, Next: 10*i + 10, Bytes: mib, Written: 1000 * int64(i+1)})
	}
	return m
}

func TestLimitsCountEachRecordOnceAndEvictOnlyUploads(t *testing.T) {
	m := three()
	local := &Local{Closed: []Segment{{20, 30, mib, 3000}, {30, 40, mib, 4000}}, Pending: []Segment{{40, 50, mib, 5000}}}
	for _, row := range []struct {
		name           string
		limit          logdir.Retention
		start, evicted record.Offset
	}{
		{"no limit", logdir.Retention{Bytes: -1}, 0, 0},
		{"all fits", logdir.Retention{Bytes: 5 * mib}, 0, 0},
		{"by size", logdir.Retention{Bytes: 3 * mib}, 20, 0},
		{"by size, into the backlog", logdir.Retention{Bytes: mib}, 40, 30},
		{"by age", logdir.Retention{Bytes: -1, Time: 3 * time.Second}, 20, 0},
		{"by age, into the backlog", logdir.Retention{Bytes: -1, Time: time.Second}, 40, 30},
	} {
		start, evicted := m.RetainedFrom(local, row.limit, 5000), m.LocalFrom(local, row.limit, 5000)
		if start != row.start || evicted != row.evicted {
			t.Errorf("%s: start %d and local start %d, want %d and %d", row.name, start, evicted, row.start, row.evicted)
		}
	}
}

func TestRetentionCountsUploadedRecordsOfAnOpenSegmentOnce(t *testing.T) {
	m := three()
	local := &Local{Pending: []Segment{{20, 40, 2 * mib, 4000}}} // a follower has missed the end of the segment at 30
	if start := m.RetainedFrom(local, logdir.Retention{Bytes: 4 * mib}, 5000); start != 0 {
		t.Errorf("the log starts at %d", start)
	}
}

func TestClaimKeepsLostRecordsAsAHoleWhoseObjectsStay(t *testing.T) {
	m, err := Leader{"a", 1}.Claim(three(), 50, 0)
	if err != nil || m.Start != 0 || m.End != 50 || !m.From(30)[0].IsHole() {
		t.Fatalf("%+v, %v", m, err)
	}
	orphan := ObjectName(10, 2)
	garbage := m.Garbage([]string{"manifest", "notes-1", ObjectName(10, 1), orphan, ObjectName(40, 2)})
	if !slices.Equal(garbage, []string{orphan}) {
		t.Errorf("garbage: %v", garbage)
	}
}

func TestAddFillsAPartOfAHoleButNotOfAnObject(t *testing.T) {
	for _, row := range []struct {
		start, base, next record.Offset
		want              string // empty: it is refused
	}{
		{0, 30, 60, "30-60"},
		{0, 30, 40, "30-40 hole 40-60"},
		{0, 40, 50, "hole 30-40 40-50 hole 50-60"},
		{0, 50, 60, "hole 30-50 50-60"},
		{35, 35, 40, "35-40 hole 40-60"},
		{35, 30, 40, "30-40 hole 40-60"},
		{0, 50, 70, ""},
		{0, 20, 25, ""},
	} {
		u := Upload{Object: Object{Name: ObjectName(row.base, 2), Base: row.base, Next: row.next}}
		m, err := three().skipTo(60, 0).Trim(row.start, 0).Add(&u)
		if row.want == "" && errors.Is(err, ErrOvertaken) {
			continue
		}
		m, repeatErr := m.Add(&u)
		_, decodeErr := Decode(m.Encode())
		if err := errors.Join(err, repeatErr, decodeErr); err != nil || describe(&m, 30) != row.want {
			t.Errorf("%+v: %q, %v", row, describe(&m, 30), err)
		}
	}
}

func TestFirstClaimTakesTheStartOfTheLog(t *testing.T) {
	m, err := Leader{"a", 0}.Claim(New("a"), 50, 0)
	if err != nil || m.Start != 50 || m.End != 50 || len(m.Objects) != 0 {
		t.Errorf("%+v, %v", m, err)
	}
}

func TestDeleteRequiresOwnerAndIsPermanent(t *testing.T) {
	if _, err := three().Delete("b"); !errors.Is(err, ErrForeign) {
		t.Errorf("deletion by another owner: %v", err)
	}
	marker, _ := three().Delete("a")
	_, claimErr := Leader{"a", 9}.Claim(marker, 0, 0)
	_, takeErr := marker.TakeOver("b")
	if !errors.Is(claimErr, ErrDeleted) || !errors.Is(takeErr, ErrDeleted) {
		t.Errorf("claim: %v; takeover: %v", claimErr, takeErr)
	}
}

func TestDecodeNeverReturnsAnotherManifest(t *testing.T) {
	m := three()
	packed := m.Encode()
	for i := range packed {
		flipped := slices.Clone(packed)
		flipped[i] ^= 4
		for _, damaged := range [][]byte{flipped, packed[:i]} {
			if got, err := Decode(damaged); !errors.Is(err, ErrDamaged) && !reflect.DeepEqual(got, m) {
				t.Fatalf("damage at byte %d: %+v, %v", i, got, err)
			}
		}
	}
	m.Objects = slices.Delete(m.Objects, 1, 2)
	if _, err := Decode(m.Encode()); !errors.Is(err, ErrDamaged) {
		t.Errorf("a manifest with a gap: %v", err)
	}
}
