package natstools

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const password = "the-password-of-all-users"

// hiddenNames are a stream, its consumer, a consumer of ORDERS, a subject with a subscriber, and an inbox.
var hiddenNames = []string{"PAYROLL", "salaries", "auditors", "mergers", "confidential"}

// The administrator runs the same tools first, which proves that their output would show each hidden name.
func TestToolsShowNoHiddenNameToRestrictedUser(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	addUsers(t, c)
	nc := scenario.DialNATS(t, c.Brokers[1], nats.UserInfo("root", password))
	createStreams(t, nc, 3, []stream{shop[0], {"PAYROLL", "salaries", 2, 0}})
	for _, subject := range []string{"ORDERS.new", "mergers.planned", "_INBOX.confidential"} {
		subscribe(t, nc, subject)
	}
	toolOf := func(user string, b *testcluster.Broker) natsTool {
		return natsTool{t: t, broker: b, flags: []string{"--user", user, "--password", password, "--trace"}} // --trace prints the answers
	}
	toolOf("root", c.Brokers[0]).expect("consumer add ORDERS auditors --pull --defaults", passed)
	c.WaitReplicated()

	scenario.Must(t, containsAll("the tools", runAll(toolOf("root", c.Brokers[0]), c.Brokers, "root"), hiddenNames...))
	output := runAll(toolOf("watcher", c.Brokers[0]), c.Brokers, "watcher")
	scenario.Must(t, containsAll("the tools", output, "ORDERS", "billing", "(hidden)"))
	expectNoHiddenName(t, output)

	for _, line := range []string{"server ls 3", "server request jetstream --all 3", "server request subscriptions --detail 3"} {
		expectNoHiddenName(t, toolOf("stranger", c.Brokers[0]).expect(line, failed, "Received 0 responses", "system privileges"))
	}

	survivor := c.WaitConnected()
	down := c.Others(survivor)[0]
	down.Kill()
	toolOf("root", survivor).await("server report health 2", passed, "PAYROLL/0 has 2 of 3 replicas in sync")
	expectNoHiddenName(t, toolOf("watcher", survivor).await("server report health 2", passed, "ORDERS/0", "a partition of a hidden stream"))
}

// addUsers adds three users. root is an administrator, and stranger has no rules. watcher may describe the cluster, the
// stream ORDERS and its consumer billing.
func addUsers(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	first := c.Brokers[0]
	scenario.Must(t, first.Query("USER ADD root admin=true password="+password, new(any)))
	c.SetLogin("root", password)
	for _, user := range []string{"stranger", "watcher"} {
		scenario.Must(t, first.Query("USER ADD "+user+" password="+password, new(any)))
	}
	resources := []string{"cluster", "topic:ORDERS", "group:ORDERS:billing"}
	for _, resource := range resources {
		if answer := first.Ask("ACL ADD watcher describe " + resource); answer.Outcome != testcluster.Acked {
			t.Fatalf("add a rule for %s: %q", resource, answer.Line)
		}
	}
	for _, b := range c.Brokers {
		testcluster.Await(t, "a broker has all rules", func() error {
			var rules []any
			if err := b.Query("ACL LIST", &rules); err != nil || len(rules) == len(resources) {
				return err
			}
			return fmt.Errorf("broker %d has the rules %v", b.ID, rules)
		})
	}
}

// runAll returns the output of all tools that list names.
func runAll(tool natsTool, brokers []*testcluster.Broker, user string) string {
	t := tool.t
	t.Helper()
	var all strings.Builder
	for _, line := range []string{
		"server ls 3",
		"server info trunkline-2",
		"server report connections 3",
		"server report accounts $G 3",
		"server report jetstream --account $G --leaders 3",
		"server request jetstream --all 3",
		"server request connections --subscriptions 3",
		"server request subscriptions --detail 3",
		"server request accounts 3",
		checkJetStream,
	} {
		all.WriteString(tool.expect(line, passed))
	}
	all.WriteString(tool.top(brokers[1]))
	all.WriteString(string(scrapeSurveyor(t, brokers, "--user", user, "--password", password)))
	all.WriteString(string(scrapeExporter(t, brokers[1:2], user+":"+password+"@")))
	return all.String()
}

func expectNoHiddenName(t *testing.T, output string) {
	t.Helper()
	for line := range strings.Lines(output) {
		for _, name := range hiddenNames {
			if strings.Contains(strings.ToLower(line), strings.ToLower(name)) {
				t.Errorf("a restricted user sees %s: %s", name, line)
			}
		}
	}
}
