package integration

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func page(t *testing.T, s *harness.Server, path string) string {
	t.Helper()
	got, err := http.Get("http://" + s.HTTP + path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = got.Body.Close() }()
	text, err := io.ReadAll(got.Body)
	if err != nil || got.StatusCode != http.StatusOK {
		t.Fatalf("%s: %d %s %v", path, got.StatusCode, text, err)
	}
	return string(text)
}

// metricNames never change: dashboards and alerts use them.
var metricNames = []string{
	"trunkline_build_info", "trunkline_cleaner_dirty_bytes", "trunkline_cleaner_failures_total", "trunkline_cleaner_freed_bytes_total",
	"trunkline_cleaner_passes_total", "trunkline_cleaner_read_bytes_total",
	"trunkline_connections", "trunkline_connections_total", "trunkline_disk_free_bytes", "trunkline_disk_size_bytes",
	"trunkline_failed_logins_total", "trunkline_group_given_up_records_total", "trunkline_group_lag_records", "trunkline_group_lag_seconds",
	"trunkline_group_lag_unknown_partitions",
	"trunkline_group_members", "trunkline_group_skipped_records_total", "trunkline_partitions", "trunkline_pending_bytes", "trunkline_plugin_restarts_total",
	"trunkline_plugin_up", "trunkline_problems", "trunkline_read_bytes_total", "trunkline_ready", "trunkline_received_bytes_total",
	"trunkline_received_messages_total", "trunkline_refused_requests_total", "trunkline_sent_bytes_total",
	"trunkline_sent_messages_total", "trunkline_slow_consumers_total", "trunkline_stored_bytes",
	"trunkline_subscriptions", "trunkline_sync_seconds", "trunkline_topic_records", "trunkline_topic_stored_bytes", "trunkline_topic_written_bytes_total",
	"trunkline_topic_written_records_total", "trunkline_topics", "trunkline_topics_without_metrics",
	"trunkline_transaction_oldest_seconds", "trunkline_transactions_open", "trunkline_write_errors_total", "trunkline_write_seconds",
	"trunkline_written_bytes_total", "trunkline_written_records_total",
}

func TestMetricsKeepTheirNames(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
	scenario.Request(t, l, "JOIN g t", "+OK m-… 0")
	scenario.Expect(t, l, "ASSIGN g 1 t/0@0")
	text := page(t, s, "/metrics")
	var names []string
	for line := range strings.Lines(text) {
		if name, ok := strings.CutPrefix(line, "# TYPE trunkline_"); ok {
			names = append(names, "trunkline_"+strings.Fields(name)[0])
		}
	}
	slices.Sort(names)
	if !slices.Equal(names, metricNames) {
		t.Errorf("got %q", names)
	}
	for _, want := range []string{
		"trunkline_ready 1\n", "trunkline_topics 1\n", `trunkline_partitions{state="online"} 1`, `trunkline_group_lag_records{group="g"} 1`,
		`trunkline_group_members{group="g"} 1`, "trunkline_received_messages_total 1\n", `trunkline_plugin_up{kind="storage",name="filelog"} 1`,
		"process_open_fds ", `trunkline_topic_written_records_total{topic="t"} 1`, `trunkline_topic_records{topic="t"} 1`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q", want)
		}
	}
	scenario.Request(t, s.Dial(), "TOPIC CREATE empty", "+OK empty")
	if !strings.Contains(page(t, s, "/metrics"), `trunkline_topic_written_records_total{topic="empty"} 0`) {
		t.Error("a new topic has no counter, so a rate would miss its first records")
	}
}

// These are the fields that nats-top, Telegraf and prometheus-nats-exporter read.
func TestMonitoringPagesHaveFieldsThatNATSToolsRead(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	sub, err := nc.SubscribeSync("$live")
	if err != nil || nc.Publish("$live", []byte("four")) != nil {
		t.Fatal(err)
	}
	if _, err := sub.NextMsg(harness.Patience); err != nil {
		t.Fatal(err)
	}
	var v, list map[string]any
	if err := json.Unmarshal([]byte(page(t, s, "/varz")), &v); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"server_id", "version", "start", "now", "uptime", "cpu", "cores", "mem", "connections", "total_connections", "subscriptions", "in_msgs",
		"out_msgs", "in_bytes", "out_bytes", "slow_consumers", "routes", "remotes",
	} {
		if v[name] == nil {
			t.Errorf("/varz has no %s", name)
		}
	}
	if v["connections"] != 1.0 || v["subscriptions"] != 1.0 || v["in_msgs"] != 1.0 || v["out_msgs"] != 1.0 || v["in_bytes"] != 4.0 || v["out_bytes"] != 4.0 {
		t.Errorf("got %v", v)
	}
	page(t, s, "/connz?offset=1&limit=9223372036854775807") // must not overflow
	if err := json.Unmarshal([]byte(page(t, s, "/connz?limit=10&sort=msgs_to")), &list); err != nil {
		t.Fatal(err)
	}
	one := list["connections"].([]any)[0].(map[string]any)
	for _, name := range []string{
		"cid", "ip", "port", "name", "lang", "version", "uptime", "last_activity", "subscriptions", "pending_bytes", "in_msgs", "out_msgs", "in_bytes",
		"out_bytes",
	} {
		if one[name] == nil && name != "name" { // the client has set none
			t.Errorf("/connz has no %s", name)
		}
	}
	if one["lang"] != "go" {
		t.Errorf("got %v", one)
	}
	page(t, s, "/subsz")
	scenario.Request(t, s.Dial(), "TOPIC CREATE t subjects=t.*", "+OK t")
	if all := page(t, s, "/jsz?streams=true&consumers=true&config=true"); !strings.Contains(all, `"stream_detail":[{"name":`) ||
		!strings.Contains(all, `"subjects":`) {
		t.Errorf("/jsz: %s", all)
	}
	page(t, s, "/healthz")
}

func TestReadinessWarnsOfGivenUpRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	ask(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	ask(t, l, "GROUP CREATE jobs:workers share=records ack=explicit start=earliest max_deliver=1 ack_wait=100ms", "+OK jobs:workers")
	ask(t, l, "SUB jobs workers 1", "+OK")
	harness.Eventually(t, "/readyz warns", func() bool {
		return strings.Contains(page(t, s, "/readyz"), "warning: group jobs:workers has given up on records, 1 so far")
	})
}
