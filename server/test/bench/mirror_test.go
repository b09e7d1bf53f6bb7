package bench

import (
	"bytes"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var mirrorMiB = flag.Int("backlog", 1024, "MiB of values in each backlog of BenchmarkMirror and BenchmarkStandby")

const (
	mirrorValueBytes = 1 << 10
	mirrorPairs      = 3
)

// kafkaBacklog is a topic with records in Kafka.
type kafkaBacklog struct {
	source, topic string
	records       int64
}

// BenchmarkMirror copies a backlog from Kafka to one Trunkline server, with a mirror and with MirrorMaker 2. It also
// measures the memory of a mirror with 1,000 partitions.
func BenchmarkMirror(b *testing.B) {
	describe()
	k := startKafka(b, 1)
	b.Run("speed", func(b *testing.B) {
		log := fillBacklog(b, k, "narrow", 12)
		maker := startMirrorMaker(b)
		maker.copy(b, log) // warms up both JVMs
		var ours, theirs, quotients []float64
		peak := 0.0
		for b.Loop() {
			for range mirrorPairs {
				rate, memory := log.mirror(b)
				other := maker.copy(b, log)
				peak = max(peak, memory)
				ours = append(ours, rate)
				theirs = append(theirs, other)
				quotients = append(quotients, rate/other)
			}
		}
		b.Logf("MiB/s of the mirror: %.0f; of MirrorMaker: %.0f", ours, theirs)
		b.ReportMetric(median(ours), "MiB/s")
		b.ReportMetric(median(theirs), "MirrorMaker-MiB/s")
		b.ReportMetric(median(quotients), "ratio")
		b.ReportMetric(peak, "peak-MiB")
	})
	b.Run("memory", func(b *testing.B) {
		log := fillBacklog(b, k, "wide", 1000)
		for b.Loop() {
			rate, peak := log.mirror(b)
			b.ReportMetric(rate, "MiB/s")
			b.ReportMetric(peak, "peak-MiB")
		}
	})
}

func fillBacklog(tb testing.TB, k *kafkaServers, topic string, partitions int) kafkaBacklog {
	k.create(tb, topic, partitions)
	return fillKafkaTopic(tb, k.kafkaAddress(), topic)
}

// fillKafkaTopic writes batches of 16 KiB without compression, like Kafka's producer with its defaults.
func fillKafkaTopic(tb testing.TB, source, topic string) kafkaBacklog {
	log := kafkaBacklog{source, topic, int64(*mirrorMiB) << 20 / mirrorValueBytes}
	client, err := kgo.NewClient(kgo.SeedBrokers(log.source), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(16<<10), kgo.MaxBufferedRecords(100_000), kgo.UnknownTopicRetries(-1))
	must(tb, err)
	defer client.Close()
	value := make([]byte, mirrorValueBytes)
	_, _ = rand.Read(value) // it cannot fail
	outcome := kgo.AbortingFirstErrPromise(client)
	for range log.records {
		client.Produce(tb.Context(), &kgo.Record{Topic: topic, Value: value}, outcome.Promise())
	}
	must(tb, outcome.Err())
	syscall.Sync() // otherwise the first copy shares the disk with Kafka's writes
	return log
}

func settingsFile(tb testing.TB, lines ...string) string {
	path := filepath.Join(tb.TempDir(), "settings")
	must(tb, os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600))
	return path
}

// mirror copies the backlog to a new server. It returns MiB per second, and the peak memory of the mirror in MiB.
func (log kafkaBacklog) mirror(tb testing.TB) (rate, peak float64) {
	return log.mirrorFrom(tb, "kafka", log.source)
}

// mirrorFrom works like mirror, with the option that names the source.
func (log kafkaBacklog) mirrorFrom(tb testing.TB, option, source string) (rate, peak float64) {
	s := harness.Start(tb, "-c", settingsFile(tb, fmt.Sprintf("mirrors: [{name: old, %s: %q, topics: [%s]}]", option, source, log.topic)))
	client, err := trunkline.Dial(tb.Context(), s.Client)
	must(tb, err)
	rate = log.awaitCopy(tb, client, log.topic)
	peak = peakMiB(tb, s.Plugin("bridge", "mirror.old"))
	must(tb, client.Close())
	s.Kill()
	must(tb, os.RemoveAll(s.Data))
	return rate, peak
}

// awaitCopy returns MiB per second. The clock starts when the first records have arrived.
func (log kafkaBacklog) awaitCopy(tb testing.TB, client *trunkline.Client, topic string) float64 {
	var start time.Time
	var first, copied int64
	for end := time.Now().Add(kafkad.Patience); copied < log.records && time.Now().Before(end); {
		<-time.After(20 * time.Millisecond)
		partitions, err := client.Offsets(tb.Context(), topic)
		if !errors.Is(err, trunkline.ErrNotFound) {
			must(tb, err)
		}
		copied = 0
		for _, p := range partitions {
			copied += max(int64(p.HighWatermark), 0)
		}
		if first == 0 {
			start, first = time.Now(), copied
		}
	}
	if copied != log.records || first == copied {
		tb.Fatalf("%s has %d of %d records, and had %d when the clock started", topic, copied, log.records, first)
	}
	return float64(copied-first) * mirrorValueBytes / (1 << 20) / time.Since(start).Seconds()
}

// mirrorMaker is a worker of Kafka Connect with its target. All copies run in the same JVM.
type mirrorMaker struct {
	url    string
	target *trunklineServers
	copies int
}

// startMirrorMaker raises the producer's batch size, because the default would slow MirrorMaker down.
func startMirrorMaker(tb testing.TB) *mirrorMaker {
	m := &mirrorMaker{url: "http://" + harness.FreeAddress(tb), target: startTrunkline(tb, 1)}
	const converter = ".converter=org.apache.kafka.connect.converters.ByteArrayConverter"
	cmd := kafkad.Find(tb).Tuned().Command(tb.Context(), "org.apache.kafka.connect.cli.ConnectStandalone", settingsFile(tb,
		"bootstrap.servers="+m.target.kafkaAddress(), "listeners="+m.url, "plugin.discovery=service_load",
		"offset.storage.file.filename="+filepath.Join(tb.TempDir(), "offsets"), "key"+converter, "value"+converter, "header"+converter,
		"producer.batch.size=500000", "producer.max.request.size=8000000",
		"producer.enable.idempotence=true", "producer.max.in.flight.requests.per.connection=5"))
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(tb, cmd.Start())
	tb.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if tb.Failed() {
			tb.Logf("MirrorMaker:\n%s", output.Bytes()[max(output.Len()-6000, 0):])
		}
	})
	return m
}

// copy copies the backlog to a new topic, and returns MiB per second.
func (m *mirrorMaker) copy(tb testing.TB, log kafkaBacklog) float64 {
	m.copies++
	alias := fmt.Sprint("copy", m.copies)
	topic := alias + "." + log.topic
	m.request(tb, http.MethodPut, alias+"/config", fmt.Sprintf(`{"connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
		"source.cluster.alias": %q, "source.cluster.bootstrap.servers": %q, "target.cluster.bootstrap.servers": %q, "topics": %q,
		"tasks.max": "2", "replication.factor": "1", "offset-syncs.topic.replication.factor": "1", "sync.topic.acls.enabled": "false",
		"source.consumer.max.poll.records": "5000", "source.consumer.receive.buffer.bytes": "-1"}`, alias, log.source, m.target.kafkaAddress(), log.topic))
	rate := log.awaitCopy(tb, m.target.client, topic)
	m.request(tb, http.MethodDelete, alias, "")
	m.target.remove(tb, topic)
	return rate
}

// request retries, because the worker may still be starting.
func (m *mirrorMaker) request(tb testing.TB, method, path, body string) {
	client := http.Client{Timeout: harness.Patience}
	testcluster.Await(tb, "Kafka Connect accepts "+method, func() error {
		r, err := http.NewRequestWithContext(tb.Context(), method, m.url+"/connectors/"+path, strings.NewReader(body))
		must(tb, err)
		r.Header.Set("Content-Type", "application/json")
		response, err := client.Do(r)
		if err != nil {
			return err
		}
		defer func() { _ = response.Body.Close() }()
		text, err := io.ReadAll(response.Body)
		if response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("%s: %s", response.Status, text)
		}
		return err
	})
}
