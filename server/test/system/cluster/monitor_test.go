package cluster

import (
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	alertsFile    = "../../../../conf/prometheus-alerts.yaml"
	dashboardFile = "../../../../conf/grafana-dashboard.json"
)

// scrape returns the metrics of brokers.
func scrape(t *testing.T, brokers ...*testcluster.Broker) (all string) {
	t.Helper()
	for _, b := range brokers {
		got, err := http.Get("http://" + b.HTTP + "/metrics")
		if err != nil {
			continue // the caller tries again
		}
		text, _ := io.ReadAll(got.Body)
		_ = got.Body.Close()
		all += string(text)
	}
	return all
}

// awaitSum waits until the sum of a series at the brokers passes a test.
func awaitSum(t *testing.T, series string, ok func(sum float64) bool, brokers ...*testcluster.Broker) {
	t.Helper()
	harness.Eventually(t, series, func() bool {
		sum, found := 0.0, false
		for line := range strings.Lines(scrape(t, brokers...)) {
			if value, is := strings.CutPrefix(line, "trunkline_"+series+" "); is {
				n, _ := strconv.ParseFloat(strings.TrimSpace(value), 64)
				sum, found = sum+n, true
			}
		}
		return found && ok(sum)
	})
}

func TestMetricsAndClientsFollowTheDeathOfABroker(t *testing.T) {
	options := scenario.Options(3)
	options.Env = append(options.Env, "TRUNKLINE_TIER_URL=file://"+t.TempDir())
	b := testcluster.Start(t, options).Brokers
	is := func(want float64) func(float64) bool { return func(sum float64) bool { return sum == want } }
	some := func(sum float64) bool { return sum > 0 }
	scenario.Ask(t, b[0], "TOPIC CREATE t partitions=3 tier=on", "+OK")
	scenario.AwaitInSync(t, b[0], "t", 3)
	scenario.Ask(t, b[0], "SEND t/1 x", "+OK")
	scenario.Ask(t, b[0], "GROUP CREATE g", "+OK")
	awaitSum(t, `topic_written_records_total{topic="t"}`, is(1), b...)
	awaitSum(t, `topic_records{topic="t"}`, is(1), b...)
	awaitSum(t, `tier_remote_bytes{topic="t"}`, is(0), b...)
	t.Run("conf names only metrics that exist", func(t *testing.T) { checkNames(t, b) })

	b[2].Line().Ask(`CONNECT {"name":"worker"}`)
	console := harness.NewConsole(t, b[0].Address)
	harness.Eventually(t, "broker 1 lists a client of broker 3", func() bool {
		out, _ := console.Run(t, "trunkline client ls worker")
		return strings.Contains(out, "\n3       127.0.0.1:")
	})

	b[2].Kill()
	scenario.AwaitInSync(t, b[0], "t", 2)
	if out, _ := console.Run(t, "trunkline client ls 2>&1"); !strings.Contains(out, "the clients of broker 3 are missing") {
		t.Errorf("got %s", out)
	}
	for range 2 {
		harness.Eventually(t, "a publish", func() bool { return strings.HasPrefix(b[0].Line().Ask("SEND t/0 x"), "+OK") })
	}
	awaitSum(t, `replica_lag_records{follower="3"}`, func(sum float64) bool { return sum >= 2 }, b[:2]...)
	awaitSum(t, `topic_replica_lag_records{topic="t"}`, some, b[:2]...)
	awaitSum(t, "elections_total", some, b[:2]...)
	awaitSum(t, "isr_shrinks_total", some, b[:2]...)
	b[2].Start()
	scenario.AwaitInSync(t, b[0], "t", 3)
	awaitSum(t, `replica_lag_records{follower="3"}`, is(0), b[:2]...)
	awaitSum(t, "isr_expansions_total", some, b...)

	scenario.Ask(t, b[0], "TOPIC CREATE single replicas=1", "+OK")
	for _, to := range []string{"1", "2"} { // one of them is a move
		scenario.Ask(t, b[0], "CLUSTER MOVE single/0 to="+to, "DATA")
		harness.Eventually(t, "the move ends", func() bool {
			out, _ := console.Run(t, "trunkline topic info single --json")
			return strings.Contains(out, `"replicas":[`+to+`]`)
		})
	}
	awaitSum(t, "moves_total", some, b...)
}

func checkNames(t *testing.T, brokers []*testcluster.Broker) {
	// These need a bridge, TLS, a mirror, an identity provider or a slow disk, whose tests read them.
	exist := []string{"trunkline_bridge_up", "trunkline_certificate_expiry_timestamp_seconds", "trunkline_certificate_renewal_timestamp_seconds",
		"trunkline_mirror_up", "trunkline_mirror_topics", "trunkline_mirror_lag_offsets", "trunkline_mirror_lost_offsets", "trunkline_mirror_grown_offsets",
		"trunkline_mirror_role", "trunkline_auth_provider_usable", "trunkline_auth_provider_keys_age_seconds", "trunkline_slow_disk_lag_records"}
	metric := regexp.MustCompile(`\b(trunkline|process|go)_\w+`)
	harness.Eventually(t, "the metrics of the group", func() bool {
		exist = append(exist, metric.FindAllString(regexp.MustCompile(`(?m)^#.*`).ReplaceAllString(scrape(t, brokers...), ""), -1)...)
		return slices.Contains(exist, "trunkline_group_lag_seconds")
	})
	for _, file := range []string{alertsFile, dashboardFile} {
		text, err := os.ReadFile(file)
		used := metric.FindAllString(string(text), -1)
		if len(used) < 20 {
			t.Errorf("%s names %d metrics: %v", file, len(used), err)
		}
		for _, name := range used {
			if !slices.Contains(exist, name) {
				t.Errorf("%s names %s, which no broker has", file, name)
			}
		}
	}
}
