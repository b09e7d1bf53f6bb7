package tombstone

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func TestCheckWarnsIfTheKeyMayBeInAnotherPartition(t *testing.T) {
	for name, row := range map[string]struct {
		records string // each has a partition, a key, and + for a value or - for null
		named   partition.ID
		want    string
	}{
		"same partition":            {"0k+ 0k- 1x+", partition.None, ""},
		"other partition":           {"0k- 1k+", partition.None, "in partition 1,"},
		"both partitions":           {"0k+ 0k- 1k+", partition.None, "in partition 1,"},
		"deleted in both":           {"0k- 1k+ 1k-", 1, ""},
		"wrong partition named":     {"0k+", 1, "in partition 0,"},
		"tombstone not visible yet": {"0k+", partition.None, ""},
		"old key":                   {"0x+ 0k-", partition.None, ""},
		"old key, other placement":  {"0k- 1x+", partition.None, "may have"},
		"old key, partition named":  {"1x+ 1k-", 1, ""},
	} {
		var c Check
		c.Add([]byte("k"), row.named)
		for r := range strings.FieldsSeq(row.records) {
			c.Observe(partition.ID(r[0]-'0'), []byte(r[1:2]), map[byte][]byte{'+': {}}[r[2]])
		}
		got := c.Warnings(func(keys *partition.Keys) []partition.ID { return make([]partition.ID, keys.Len()) })["k"]
		if (got == "") != (row.want == "") || !strings.Contains(got, row.want) {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}
