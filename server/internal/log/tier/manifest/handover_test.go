package manifest

import (
	"errors"
	"reflect"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestSharedEndStopsAtRestartsSinceCopy(t *testing.T) {
	for name, row := range map[string]struct {
		end    record.Offset
		copied int64
		want   record.Offset
	}{
		"at the first restart": {20, 100, 5},
		"between the restarts": {20, 101, 9},
		"after both restarts":  {20, 201, 20},
		"short copy":           {4, 0, 4},
	} {
		m := Manifest{}.WithRestart(Restart{5, 100}).WithRestart(Restart{9, 200})
		if got := m.SharedEnd(row.end, row.copied); got != row.want {
			t.Errorf("%s: got %d, want %d", name, got, row.want)
		}
	}
}

func TestReleaseNeedsEndOfLocalLog(t *testing.T) {
	for name, row := range map[string]struct {
		end  record.Offset
		want error
	}{
		"same end":    {5, nil},
		"longer log":  {6, ErrOvertaken},
		"shorter log": {4, ErrOvertaken},
	} {
		if _, err := (Manifest{End: 5}).Release(row.end, nil); !errors.Is(err, row.want) {
			t.Errorf("%s: got %v, want %v", name, err, row.want)
		}
	}
}

func TestUploadEndsReleaseAndAdvancesItsImports(t *testing.T) {
	before := Handover{Released: true, Imports: map[int64]sequence.Position{1: {Count: 1}, 2: {Count: 1}}}
	got := before.after(&Upload{Imports: map[int64]sequence.Position{2: {Count: 4}}})
	want := Handover{Imports: map[int64]sequence.Position{1: {Count: 1}, 2: {Count: 4}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
