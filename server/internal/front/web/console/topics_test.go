package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

func TestReviewShowsWhatAChangeDoes(t *testing.T) {
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for change, want := range map[string]string{
		"retention.time=30d":   "retention.time=30d; deletes false until <nil>",
		"retention.time=8h":    "retention.time=8h; deletes true until 2026-01-01 22:00:00 +0000 UTC",
		"retention.bytes=1MiB": "retention.bytes=1MiB; deletes true until <nil>",
		"cleanup=compact":      "cleanup=compact retention.time=-1; deletes false until <nil>",
	} {
		key, value, _ := strings.Cut(change, "=")
		d := review(setting.Defaults(), []field{{Setting: topicsetting.Setting{Key: key}, Value: value}}, now)
		var rows []string
		for _, f := range d["Changes"].([]field) {
			rows = append(rows, f.Key+"="+f.Value)
		}
		if got := fmt.Sprintf("%s; deletes %v until %v", strings.Join(rows, " "), d["Retains"], d["StaysUntil"]); got != want {
			t.Errorf("%s: got %s", change, got)
		}
	}
}
