package natstools

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// counts are the sums over all brokers.
type counts struct{ Streams, Messages, Pending, Connections int }

// compareExporters compares the counts of both exporters with the server's own metrics, after openShop.
func compareExporters(t *testing.T, brokers []*testcluster.Broker) {
	t.Helper()
	want := counts{Streams: 3, Messages: 31, Pending: 25, Connections: len(brokers) * (len(brokers) + 1) / 2}
	awaitOwnCounts(t, brokers, want)

	page := scrapeExporter(t, brokers, "")
	got := counts{
		Streams:     len(page.values(t, "jetstream_stream_total_messages", `is_stream_leader="true"`)),
		Messages:    page.sum(t, "jetstream_stream_total_messages", `is_stream_leader="true"`),
		Pending:     page.sum(t, "jetstream_consumer_num_pending", `is_consumer_leader="true"`),
		Connections: page.sum(t, "gnatsd_varz_connections", ""),
	}
	if got != want || page.sum(t, "gnatsd_connz_num_connections", "") != want.Connections {
		t.Errorf("prometheus-nats-exporter counts %+v, and the server %+v:\n%s", got, want, page)
	}

	page = scrapeSurveyor(t, brokers)
	got = counts{
		Streams:     len(page.values(t, "nats_stream_total_messages", "")),
		Messages:    page.sum(t, "nats_stream_total_messages", ""),
		Pending:     page.sum(t, "nats_consumer_num_pending", ""),
		Connections: page.sum(t, "nats_core_connection_count", "") - 1, // without its own connection
	}
	if got != want || page.sum(t, "nats_survey_surveyed_count", "") != len(brokers) {
		t.Errorf("nats-surveyor counts %+v, and the server %+v:\n%s", got, want, page)
	}
}

// awaitOwnCounts waits for the server's metrics, because brokers notice closed connections and measure lag with a delay.
func awaitOwnCounts(t *testing.T, brokers []*testcluster.Broker, want counts) {
	t.Helper()
	testcluster.Await(t, "the server's metrics are current", func() error {
		var page metrics
		for _, b := range brokers {
			page += scrape(t, b.HTTP)
		}
		got := counts{
			Streams:     page.sum(t, "trunkline_topics", "") / len(brokers), // each broker reports all topics
			Messages:    page.sum(t, "trunkline_topic_records", ""),
			Pending:     page.sum(t, "trunkline_group_lag_records", ""),
			Connections: page.sum(t, "trunkline_connections", ""),
		}
		if got != want {
			return fmt.Errorf("got %+v, want %+v", got, want)
		}
		return nil
	})
}

// scrapeExporter runs one prometheus-nats-exporter for each broker, and joins their pages. login is empty or USER:PASSWORD@.
func scrapeExporter(t *testing.T, brokers []*testcluster.Broker, login string) (page metrics) {
	t.Helper()
	for _, b := range brokers {
		page += scrapeOnce(t, "prometheus-nats-exporter",
			"-varz", "-connz_detailed", "-subz", "-routez", "-healthz", "-accstatz", "-accountz", "-leafz", "-gatewayz", "-jsz=all", "http://"+login+b.HTTP)
	}
	return page
}

// scrapeSurveyor runs nats-surveyor with the flags of the guide.
func scrapeSurveyor(t *testing.T, brokers []*testcluster.Broker, flags ...string) metrics {
	t.Helper()
	args := []string{"-s", brokers[0].Address, "--count", strconv.Itoa(len(brokers)), "--jsz", "all", "--jsz-leaders-only"}
	args = append(args, "--accounts", "--timeout", (harness.Patience / 2).String())
	return scrapeOnce(t, "nats-surveyor", append(args, flags...)...)
}

// errorLine matches the warnings and errors of both exporters.
var errorLine = regexp.MustCompile(`\[(WARN|ERR|FTL|FATA)|level=(warn|error|fatal)`)

// scrapeOnce starts an exporter, returns its first page, and stops it. The exporter must log no warning or error.
func scrapeOnce(t *testing.T, program string, args ...string) metrics {
	t.Helper()
	address := harness.FreeAddress(t)
	host, port, err := net.SplitHostPort(address)
	scenario.Must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	cmd := command(ctx, t, program, append([]string{"--addr", host, "--port", port}, args...)...)
	var log bytes.Buffer
	cmd.Stdout = &log
	cmd.Stderr = &log
	scenario.Must(t, cmd.Start())
	defer func() {
		stop()
		_ = cmd.Wait() // reports the kill
		if t.Failed() || errorLine.Match(log.Bytes()) {
			t.Errorf("%s has logged:\n%s", program, &log)
		}
	}()
	harness.Eventually(t, program+" listens", func() bool {
		if !harness.Alive(cmd.Process.Pid) {
			t.Fatalf("%s has exited", program)
		}
		nc, err := net.DialTimeout("tcp", address, harness.Patience)
		return err == nil && nc.Close() == nil
	})
	return scrape(t, address)
}

// metrics is a page in the text format of Prometheus.
type metrics string

func scrape(t *testing.T, address string) metrics {
	t.Helper()
	client := http.Client{Timeout: harness.Patience, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + address + "/metrics")
	scenario.Must(t, err)
	defer func() { _ = resp.Body.Close() }()
	page, err := io.ReadAll(resp.Body)
	scenario.Must(t, err)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("the metrics of %s: %s\n%s", address, resp.Status, page)
	}
	return metrics(page)
}

// values returns the samples of a metric that have a label, or all its samples if label is empty.
func (m metrics) values(t *testing.T, name, label string) (all []int) {
	t.Helper()
	for line := range strings.SplitSeq(string(m), "\n") {
		hasName := strings.HasPrefix(line, name+"{") || strings.HasPrefix(line, name+" ")
		if hasName && strings.Contains(line, label) {
			value, err := strconv.Atoi(line[strings.LastIndexByte(line, ' ')+1:])
			scenario.Must(t, err)
			all = append(all, value)
		}
	}
	return all
}

func (m metrics) sum(t *testing.T, name, label string) (sum int) {
	t.Helper()
	for _, value := range m.values(t, name, label) {
		sum += value
	}
	return sum
}
