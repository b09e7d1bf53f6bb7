package standby

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMirrorFollowsTheLeadersOfItsSource(t *testing.T) {
	p := start(t)
	source := testcluster.Start(t, testcluster.Options{Quorum: true, Kafka: true})
	source.CreateTopic("t", "partitions=3 replicas=3")
	leader := source.Broker(source.WaitInSync("t")[0].Leader)
	survivor := source.Others(leader)[0]
	scenario.Ask(t, survivor, "GROUP CREATE g", "+OK")
	source.WaitReplicated()
	send := func(request string) {
		harness.Eventually(t, request, func() bool { return !strings.HasPrefix(scenario.Query(survivor, request), "-ERR") })
	}
	send("SEND t/0 before")
	send("GROUP SEEK g t/0@1")
	p.configure(fmt.Sprintf(`mirrors: [{name: old, kafka: "%s,%s", groups: [g, typo]}]`, leader.Kafka, survivor.Kafka))
	p.awaitOffset("g", 1)
	leader.Kill()
	send("SEND t/0 after")
	send("GROUP SEEK g t/0@2")
	p.run("trunkline mirror promote old; trunkline sub t@earliest --exit", "before\nafter\n", `no copied group matches "typo"`)
	p.awaitOffset("g", 2)
}
