package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestConsoleShowsTieredTopic(t *testing.T) {
	t.Parallel()
	bucket := t.TempDir()
	s := harness.StartIn(t, append([]string{"TRUNKLINE_TIER_URL=file://" + bucket}, rarePings...))
	admin := dial(t, s, "TOPIC CREATE orders partitions=2 tier=on local.bytes=0 segment.time=1s")
	admin.order("orders", 0, 2000)
	b := newTab(t, s)
	harness.Eventually(t, "all records are evicted", func() bool { return strings.Count(admin.must("TOPIC INFO orders"), `"local_bytes":0,`) == 2 })
	b.open("/topics", "local 0 B")
	b.open("/topics/orders", "50 records, newest first", "0 B local")

	away := filepath.Join(t.TempDir(), "away")
	b.check(os.Rename(bucket, away))
	admin.order("orders/1", 0, 500)
	harness.Eventually(t, "an upload fails", func() bool { return strings.Contains(admin.must("TOPIC INFO orders"), `"error"`) })
	b.open("/topics/orders/partitions", "Tiered storage fails for 1 partition", "In object storage", "failed")
	b.looksWhole("tiers")
	b.open("/findings", "object storage file://", "in object storage, a backlog of")

	b.check(os.Rename(away, bucket))
	b.open("/topics/orders/alter?set.tier=off&was.tier=on", "only in object storage are deleted")
	b.follow("Apply changes", "accept_delete")
	b.press("Accept that these")
	b.follow("Apply changes", "The settings were changed")
}
