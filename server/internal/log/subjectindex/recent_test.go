package subjectindex

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestRecentNamesEachNewSubjectOnceOrGivesUp(t *testing.T) {
	log := new(memoryLog)
	part := openPartition(t, log)
	set := newTestSet(t.TempDir())
	set.records = 64
	defer set.Close()
	check := func(from record.Offset, want string) {
		t.Helper()
		got := "unknown"
		if subjects, next, ok := set.Of(part).Recent(t.Context(), from); ok {
			got = fmt.Sprint(subjects, next)
		}
		if got != want {
			t.Errorf("from %d: got %s, want %s", from, got, want)
		}
	}
	publish(t, part, "a", "b", "c", "b", "c")
	check(2, "[c b] 5")
	check(5, "[] 5")
	check(6, "unknown")
	publish(t, part, slices.Repeat([]string{"a"}, 64)...)
	check(5, "unknown")
	publish(t, part, "b")
	log.damage(69)
	check(69, "unknown")
}
