package tier

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/s3server"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// Each topic has more objects than fit on one page of an S3 listing, so the listing skips ahead to an object key that
// does not exist.
func TestFreshServerFindsAndTakesOverTopicsInS3(t *testing.T) { s3server.WithEach(t, testTakeover) }

func testTakeover(t *testing.T, service *s3server.Server) {
	env := service.Env("attach")
	owner := harness.StartIn(t, env)
	for _, name := range []string{"a", "b"} {
		scenario.AwaitAnswer(t, owner, "TOPIC CREATE "+name+" partitions=110 tier=on segment.time=1s", "+OK")
		for i := range 110 {
			scenario.Ask(t, owner, fmt.Sprintf("SEND %s/%d x", name, i), "+OK")
		}
	}
	fresh := harness.StartIn(t, env)
	for _, name := range []string{"a", "b"} {
		scenario.AwaitAnswer(t, fresh, "TIER ATTACH "+name, `"offsets":110`)
	}
	owner.Term()
	scenario.Ask(t, fresh, "TIER TAKEOVER a force=true", "DATA")
	scenario.Ask(t, fresh, "SEND a/109 y", "+OK a/109@1")
}

func TestMisspeltBucketIsRefusedAlthoughTheKeyCouldCreateIt(t *testing.T) {
	env := append(s3server.StartSeaweedFS(t).Env("typo"), "TRUNKLINE_TIER_URL=s3://misspelt", "TRUNKLINE_TIER_ACCESS_KEY="+s3server.AdminKey)
	scenario.Ask(t, harness.StartIn(t, env), "TOPIC CREATE t tier=on", "-ERR BAD_SETTING")
}
