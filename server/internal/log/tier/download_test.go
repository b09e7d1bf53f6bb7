package tier

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestDownloadSpanCoversMissingBlocks(t *testing.T) {
	for name, row := range map[string]struct {
		first, last int
		want        string
	}{
		"one block":  {1, 1, "10 20"},
		"two blocks": {1, 2, "10 25"},
	} {
		d := download{blocks: []manifest.Block{{Bytes: 10}, {Position: 10, Bytes: 20}, {Position: 30, Bytes: 5}}}
		for block := row.first; block <= row.last; block++ {
			d.pieces = append(d.pieces, &piece{key: pieceKey{block: block}})
		}
		equal(t, name, fmt.Sprint(d.span()), row.want)
	}
}
