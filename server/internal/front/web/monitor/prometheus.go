package monitor

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Writes records the groups of records that are written. It is safe for concurrent use.
type Writes struct {
	seconds prometheus.Histogram
	syncs   prometheus.Histogram
	bytes   prometheus.Counter
	records prometheus.Counter
	failed  prometheus.Counter
}

// NewWrites returns an empty record.
func NewWrites() *Writes {
	return &Writes{
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "trunkline_write_seconds", Help: "Time to write and fsync a group of records in one partition.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16), // 0.1 ms to 3 s
		}),
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "trunkline_sync_seconds", Help: "Duration of one fsync of a log.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
		}),
		bytes:   prometheus.NewCounter(prometheus.CounterOpts{Name: "trunkline_written_bytes_total", Help: "Bytes of record batches written to logs."}),
		records: prometheus.NewCounter(prometheus.CounterOpts{Name: "trunkline_written_records_total", Help: "Records written to logs."}),
		failed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "trunkline_write_errors_total", Help: "Groups of records that were not written, or whose outcome is unknown.",
		}),
	}
}

// Observe records one write.
func (w *Writes) Observe(records, bytes int, took time.Duration, err error) {
	if err != nil {
		w.failed.Inc()
		return
	}
	w.seconds.Observe(took.Seconds())
	w.bytes.Add(float64(bytes))
	w.records.Add(float64(records))
}

// ObserveSync records one sync of a log.
func (w *Writes) ObserveSync(took time.Duration) { w.syncs.Observe(took.Seconds()) }

// desc describes a metric that is read when the page is requested.
func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("trunkline_"+name, help, labels, nil)
}

// bridgeLabels identify an import or export in the configuration.
var bridgeLabels = []string{"bridge", "direction", "from", "to"}

// sourceLabels identify a source of a stream.
var sourceLabels = []string{"stream", "origin", "subjects"}

// The metrics. None has a label for partitions or clients, because there can be too many.
var (
	buildInfo      = desc("build_info", "Always 1. The label contains the server version.", "version")
	up             = desc("ready", "1 if the broker is ready, as reported by /readyz.")
	connections    = desc("connections", "Open client connections.")
	connectionsAll = desc("connections_total", "Client connections since the start.")
	subscriptions  = desc("subscriptions", "Subscriptions of all clients.")
	pendingBytes   = desc("pending_bytes", "Bytes that wait to be sent to clients.")
	slowConsumers  = desc("slow_consumers_total", "Clients that were disconnected because they did not read live messages.")
	kafkaRequests  = desc("kafka_requests_total", "Kafka protocol requests. Only with kafka.listen.", "request")
	kafkaClosed    = desc("kafka_refused_connections_total",
		"Connections of Kafka clients that the server has closed, because of their input or a limit. Only with kafka.listen.")
	failedLogins    = desc("failed_logins_total", "Failed authentication attempts.")
	refusals        = desc("refused_requests_total", "Requests that lacked a permission, and connections above the quota of their user.")
	quotaWaits      = desc("quota_wait_seconds_total", "Time that the connections of a user have waited for its quota.", "user")
	messagesIn      = desc("received_messages_total", "Records and messages that clients have published one by one.")
	bytesIn         = desc("received_bytes_total", "Bytes received from clients.")
	messagesOut     = desc("sent_messages_total", "Records and messages delivered to subscriptions.")
	bytesOut        = desc("sent_bytes_total", "Bytes sent to clients.")
	readBytes       = desc("read_bytes_total", "Bytes of batches that were read from logs, by source: local, or forwarded from the leader.", "source")
	topics          = desc("topics", "Topics.")
	partitions      = desc("partitions", "Partitions that this broker leads by state: online, offline, or opening after a start.", "state")
	storedBytes     = desc("stored_bytes", "Size of all logs that are open.")
	cleanerPasses   = desc("cleaner_passes_total", "Compaction passes that have succeeded.")
	cleanerFailures = desc("cleaner_failures_total", "Compaction passes that have failed.")
	cleanerRead     = desc("cleaner_read_bytes_total", "Bytes that the cleaner has read from logs.")
	cleanerFreed    = desc("cleaner_freed_bytes_total", "Disk space that the cleaner has freed.")
	cleanerDirty    = desc("cleaner_dirty_bytes", "Bytes of compacted topics that wait for the cleaner, and the estimated size of removed messages.")
	brokerUp        = desc("broker_up", "1 if this broker can reach the other broker. Only in a cluster.", "broker")
	metadataUp      = desc("metadata_up", "1 if topics can be created and changed. Only in a cluster.")
	underReplicated = desc("under_replicated_partitions", "Partitions of the cluster with a replica that is down or not in sync. Only in a cluster.")
	belowMinInSync  = desc("below_min_insync_partitions", "Partitions of the cluster with fewer running in-sync replicas than min.insync. Only in a cluster.")
	moving          = desc("moving_partitions", "Partitions of the cluster whose replicas move to other brokers. Only in a cluster.")
	leaderless      = desc("leaderless_partitions", "Partitions of the cluster without a running leader. Only in a cluster.")
	damaged         = desc("damaged_replicas", "Replicas of this broker with corruption that could not be repaired. Only in a cluster.")
	problems        = desc("problems", "Problems of this broker that need an operator, or the logs that have them; see CLUSTER INFO.", "kind")
	slowDiskLag     = desc("slow_disk_lag_records", "Committed records that this broker lacks. Only while its disk is much slower than the others.")
	certificateDue  = desc("certificate_renewal_timestamp_seconds",
		"Time at which the certificate file in this configuration option becomes overdue for renewal.", "key")
	certificateEnd = desc("certificate_expiry_timestamp_seconds",
		"Earliest expiry time of the certificates in the file that this configuration option names.", "key")
	pluginUp        = desc("plugin_up", "1 if the plugin is ready.", "kind", "name")
	pluginRestarts  = desc("plugin_restarts_total", "Restarts of the plugin.", "kind", "name")
	groupMembers    = desc("group_members", "Connected members of the consumer group.", "group")
	groupGivenUp    = desc("group_given_up_records_total", "Records that the consumer group has given up on, because they have failed.", "group")
	groupSkipped    = desc("group_skipped_records_total", "Records that were deleted before the consumer group read them.", "group")
	groupLag        = desc("group_lag_records", "Records that the consumer group has not processed.", "group")
	bridgeUp        = desc("bridge_up", "1 if the import or export copies messages. Absent while it is on standby.", bridgeLabels...)
	bridgeStandby   = desc("bridge_standby", "1 if another process runs the import or export.", bridgeLabels...)
	bridgeGivenUp   = desc("bridge_given_up_total", "Messages that can never be copied, and were stored as dead letters.", bridgeLabels...)
	bridgeMessages  = desc("bridge_messages_total", "Messages that were copied and acknowledged.", bridgeLabels...)
	bridgeBytes     = desc("bridge_bytes_total", "Payload bytes of the messages that were copied and acknowledged.", bridgeLabels...)
	bridgeLag       = desc("bridge_lag_messages", "Messages that wait to be copied.", bridgeLabels...)
	bridgeLooped    = desc("bridge_looped_total", "Messages that were not copied, because they had passed the bridge before.", bridgeLabels...)
	bridgeDropped   = desc("bridge_dropped_total", "Messages of core subjects that were lost.", bridgeLabels...)
	groupLagUnknown = desc("group_lag_unknown_partitions", "Partitions of the consumer group that are offline, or have records and no commit yet.", "group")
	groupLagSeconds = desc("group_lag_seconds", "Age of the oldest record that the consumer group has not processed.", "group")

	sourceUp      = desc("source_up", "1 if the source of a stream that this broker leads copies messages, or waits for room.", sourceLabels...)
	sourceLag     = desc("source_lag_messages", "Messages of the origin that the source has not read.", sourceLabels...)
	sourceMissed  = desc("source_missed_total", "Messages that the origin has deleted before the source read them.", sourceLabels...)
	sourceRewinds = desc("source_rewinds_total", "Times that the origin has lost messages after the source read them.", sourceLabels...)

	transactionsOpen = desc("transactions_open", "Transactions that this broker coordinates and that have not ended.")
	transactionAge   = desc("transaction_oldest_seconds",
		"Age of the oldest open transaction that this broker coordinates, or that is in a partition that it leads.")
)

// collector reads all values that are not recorded.
type collector struct {
	Source
	client *service.Client
}

// Describe implements prometheus.Collector. It describes nothing, because the groups and plugins change.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	gauge, counter := samples(out).gauge, samples(out).counter
	gauge(buildInfo, 1, c.Identity.Version)
	gauge(up, number(c.Service.Ready() == nil))
	if c.Certificates != nil {
		for _, v := range c.Certificates() {
			gauge(certificateEnd, float64(v.To.Unix()), v.Key)
			gauge(certificateDue, float64(v.Renewal().Unix()), v.Key)
		}
	}

	s := c.Clients.Totals()
	gauge(connections, float64(s.Open))
	counter(connectionsAll, s.Accepted)
	gauge(subscriptions, float64(s.Subscriptions))
	gauge(pendingBytes, float64(s.Pending))
	counter(slowConsumers, s.SlowConsumers)
	if c.Kafka != nil {
		requests, refused := c.Kafka()
		counter(kafkaClosed, refused)
		for name, n := range requests {
			counter(kafkaRequests, n, name)
		}
	}
	counts := c.Service.Gate().Counts()
	counter(failedLogins, counts.FailedLogins)
	counter(refusals, counts.Refusals)
	for user, waited := range counts.Waited {
		counter(quotaWaits, int64(waited/time.Second), user)
	}
	counter(messagesIn, s.MessagesIn)
	counter(bytesIn, s.BytesIn)
	counter(messagesOut, s.MessagesOut)
	counter(bytesOut, s.BytesOut)

	// guard has authorised the page, so the service refuses none of these calls.
	status, _ := c.client.Monitor().Status()
	gauge(topics, float64(status.Topics))
	for state, n := range status.Partitions {
		gauge(partitions, float64(n), state)
	}
	gauge(storedBytes, float64(status.StoredBytes))
	counter(readBytes, status.ReadLocal, "local")
	counter(readBytes, status.ReadForwarded, "forwarded")
	counter(cleanerPasses, status.Cleaner.Passes)
	counter(cleanerFailures, status.Cleaner.Failures)
	counter(cleanerRead, status.Cleaner.ReadBytes)
	counter(cleanerFreed, status.Cleaner.FreedBytes)
	gauge(cleanerDirty, float64(status.Cleaner.DirtyBytes))
	samples(out).tier(status.Tier)
	for kind, n := range status.Problems {
		gauge(problems, float64(n), kind)
	}
	if status.HasSlowDisk {
		gauge(slowDiskLag, float64(status.SlowDiskLag))
	}
	var brokers []answer.ClusterBroker
	if status.InCluster {
		now, _ := service.Do(context.Background(), c.client, request.ClusterInfo{}) // it has a time limit of its own
		gauge(metadataUp, number(now.MetadataError == ""))
		gauge(underReplicated, float64(now.Counts.UnderReplicated))
		gauge(belowMinInSync, float64(now.Counts.BelowMinInSync))
		gauge(damaged, float64(now.Counts.Damaged))
		gauge(moving, float64(now.Moving))
		gauge(leaderless, float64(now.Counts.Leaderless))
		brokers = now.Brokers
		for _, b := range brokers {
			gauge(brokerUp, number(b.State == answer.StateRunning), strconv.Itoa(int(b.ID)))
		}
	}
	samples(out).activity(c.client.Monitor().OwnActivity(), brokers)
	plugins, _ := c.client.Monitor().PluginStates()
	for _, p := range plugins {
		if p.State == host.StateStopped && p.LastError == "" {
			continue // it was never needed
		}
		gauge(pluginUp, number(p.State == host.StateReady), p.Kind, p.Name)
		counter(pluginRestarts, int64(p.Restarts), p.Kind, p.Name)
	}
	c.collectCoordinators(gauge, counter)
	c.collectMirrors(out)
	c.collectSources(samples(out))
	c.collectBridges(samples(out))
	c.collectProviders(samples(out))
}

func (c collector) collectBridges(out samples) {
	gauge, counter := out.gauge, out.counter
	bridges, _ := service.Do(context.Background(), c.client, request.ListBridges{}) // it has a time limit of its own
	for _, b := range bridges.Bridges {
		for _, f := range b.Flows {
			labels := []string{b.Name, f.Direction, f.From, f.To}
			if f.State != bridge.StateStandby {
				gauge(bridgeUp, number(f.State == bridge.StateRunning), labels...)
			}
			gauge(bridgeStandby, number(f.State == bridge.StateStandby), labels...)
			counter(bridgeGivenUp, f.GivenUp, labels...)
			counter(bridgeMessages, f.Messages, labels...)
			counter(bridgeBytes, f.Bytes, labels...)
			counter(bridgeLooped, f.Looped, labels...)
			counter(bridgeDropped, f.Dropped, labels...)
			if f.Lag >= 0 {
				gauge(bridgeLag, float64(f.Lag), labels...)
			}
		}
	}
}

func (c collector) collectSources(out samples) {
	for _, s := range c.Service.Sources().Own() {
		labels := []string{s.Stream, s.Source.Name, strings.ReplaceAll(s.Source.Subjects(), "\f", ",")}
		out.gauge(sourceUp, number(s.Error == "" || s.IsFull), labels...)
		out.gauge(sourceLag, float64(s.Lag), labels...)
		out.counter(sourceMissed, s.Missed, labels...)
		out.counter(sourceRewinds, s.Rewinds, labels...)
	}
}

// validLabels replaces the values that are no UTF-8 by their quoted form, because Prometheus refuses them.
func validLabels(labels []string) []string {
	for i, value := range labels {
		if !utf8.ValidString(value) {
			labels[i] = strconv.Quote(value)
		}
	}
	return labels
}

func (c collector) collectCoordinators(gauge func(*prometheus.Desc, float64, ...string), counter func(*prometheus.Desc, int64, ...string)) {
	ctx, cancel := context.WithTimeout(context.Background(), groupsTime)
	defer cancel()
	open, oldest := c.client.Monitor().OwnTransactions(ctx)
	gauge(transactionsOpen, float64(open))
	gauge(transactionAge, oldest.Seconds())
	list, err := c.client.Monitor().OwnGroups(ctx)
	if err != nil {
		c.Logger.Warn("metrics of consumer groups are missing", "err", err)
		return
	}
	for _, g := range list.Groups {
		gauge(groupMembers, float64(g.Members), g.Name)
		gauge(groupLagUnknown, float64(g.UnknownPartitions), g.Name)
		counter(groupGivenUp, g.GivenUp, g.Name)
		counter(groupSkipped, g.Skipped, g.Name)
		if g.Lag == 0 && g.UnknownPartitions > 0 {
			continue
		}
		gauge(groupLag, float64(g.Lag), g.Name)
		seconds := 0.0
		if g.Lag > 0 {
			lag, err := service.DoStep(ctx, c.client, request.GroupLag{Name: g.Name})
			if err != nil || ctx.Err() != nil || lag.LagSeconds < 0 {
				continue // unknown, which is not 0
			}
			seconds = lag.LagSeconds
		}
		gauge(groupLagSeconds, seconds, g.Name)
	}
}

// groupsTime limits how long a page waits for the consumer groups, less than the time limit of a request.
const groupsTime = 3 * time.Second

func number(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

// metrics returns the page for Prometheus.
func (s Source) metrics(w http.ResponseWriter, r *http.Request, client *service.Client) {
	all := prometheus.NewRegistry()
	all.MustRegister(collector{s, client}, s.Writes.seconds, s.Writes.syncs, s.Writes.bytes, s.Writes.records, s.Writes.failed,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{PidFn: func() (int, error) { return os.Getpid(), nil }}))
	promhttp.HandlerFor(all, promhttp.HandlerOpts{ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelWarn)}).ServeHTTP(w, r)
}
