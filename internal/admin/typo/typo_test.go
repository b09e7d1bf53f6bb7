package typo

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	words := []string{"partitions", "retention.time", "sync", "acks"}
	for _, c := range []struct {
		name, word string
		max        int
		want       string
	}{
		{"exact", "sync", 0, "sync"},
		{"insertion", "partitionss", 1, "partitions"},
		{"deletion", "partitons", 1, "partitions"},
		{"change", "partitiens", 1, "partitions"},
		{"swap of neighbours counts once", "snyc", 1, "sync"},
		{"too many errors", "pertitiens", 1, ""},
		{"two errors", "pertitiens", 2, "partitions"},
		{"nothing in common", "wxyz", 9, ""},
		{"no word", "", 9, ""},
		{"very long word", strings.Repeat("a", 1<<20), 3, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := Nearest(c.word, words, c.max); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
