// Package terraform manages streams, consumers and buckets as the Terraform provider for JetStream does, with its libraries
// and its defaults. The provider plans a change whenever it reads back something else than it has declared.
package terraform

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/nats-io/jsm.go"
	"github.com/nats-io/jsm.go/api"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// resource is declared with the fields in fixed. It then gets the fields in optional, and loses them again.
// Both are members of a JSON object, and replace the provider's defaults.
type resource struct{ name, fixed, optional string }

var streams = []resource{
	{"DEFAULTS", `"subjects":["defaults.>"]`, `"description":"all orders","metadata":{"team":"shop"},"subjects":["z.*","defaults.>"]`},
	{"LIMITS", `"subjects":["limits.>"]`, `"max_msgs":1000,"max_msgs_per_subject":10,"max_bytes":10000000,"max_msg_size":1024,
		"max_age":3600000000000,"duplicate_window":60000000000,"discard":"new","discard_new_per_subject":true`},
	{"MEBIBYTE", `"subjects":["mebibyte.>"]`, `"max_msg_size":1048576`},
	{"QUEUE", `"subjects":["queue.>"],"retention":"workqueue","storage":"memory","max_consumers":5`, `"allow_direct":false`},
	{"INTEREST", `"subjects":["interest.>"],"retention":"interest","deny_delete":true,"deny_purge":true`, `"no_ack":true`},
	{"COMPRESSED", `"subjects":["compressed.>"]`, `"compression":"s2"`},
	{"CONSUMER_LIMITS", `"subjects":["bounded.>"]`, `"consumer_limits":{"max_ack_pending":100,"inactive_threshold":60000000000}`},
	{"FLOWS", `"subjects":["flows.*"]`, `"subject_transform":{"src":"flows.*","dest":"flows.{{partition(3,1)}}.{{wildcard(1)}}"},
		"republish":{"src":"flows.>","dest":"seen.>","headers_only":true}`},
	{"SOURCES", `"sources":[{"name":"LIMITS"}]`, `"sources":[{"name":"LIMITS"},{"name":"DEFAULTS","filter_subject":"defaults.eu","opt_start_seq":7},
		{"name":"COMPRESSED","opt_start_time":"2026-01-02T03:04:05+02:00","subject_transforms":[{"src":"compressed.*","dest":"all.$1"}]}]`},
	// The remaining options require an API level.
	{"TTL", `"subjects":["ttl.>"],"allow_msg_ttl":true,"allow_rollup_hdrs":true`, `"subject_delete_marker_ttl":60000000000`},
	{"SCHEDULES", `"subjects":["schedules.>"],"allow_msg_schedules":true,"allow_rollup_hdrs":true`, `"allow_atomic":true`},
	{"ASYNC", `"subjects":["async.>"],"persist_mode":"async","first_seq":1`, `"description":"metrics"`},
}

var consumers = []resource{
	{"defaults", `"deliver_policy":"all"`, `"description":"billing","metadata":{"team":"shop"},"filter_subject":"defaults.eu"`},
	{"limits", `"deliver_policy":"new","max_waiting":10`, `"ack_wait":5000000000,"max_deliver":3,"max_ack_pending":50,"max_batch":10,
		"max_expires":60000000000,"max_bytes":4096,"inactive_threshold":3600000000000,"headers_only":true`},
	{"backoff", `"deliver_policy":"last"`, `"backoff":[30000000000,60000000000],"max_deliver":5`},
	{"sequence", `"deliver_policy":"by_start_sequence","opt_start_seq":5,"ack_policy":"all"`, `"filter_subjects":["defaults.us","defaults.eu"]`},
	{"time", `"deliver_policy":"by_start_time","opt_start_time":"2026-01-02T03:04:05+02:00","mem_storage":true`, `"max_ack_pending":-1`},
	{"newest", `"deliver_policy":"last_per_subject","filter_subject":"defaults.*","num_replicas":1`, `"description":"cache"`},
	{"push", `"deliver_subject":"out.a","deliver_group":"workers"`, `"deliver_subject":"out.b"`},
	{"flow", `"deliver_subject":"out.c","flow_control":true,"idle_heartbeat":5000000000`, `"max_deliver":2`},
	// The remaining options require an API level.
	{"overflow", `"priority_policy":"overflow","priority_groups":["eu"]`, `"max_batch":5`},
	{"pinned", `"priority_policy":"pinned_client","priority_groups":["eu"],"priority_timeout":20000000000`, `"max_batch":5`},
	{"prioritized", `"priority_policy":"prioritized","priority_groups":["eu"]`, `"max_batch":5`},
}

func TestOneServerReportsWhatWasDeclared(t *testing.T) {
	t.Parallel()
	server := harness.Start(t, "--nats")
	applyAll(t, provider{connect(t, server.Client), connect(t, server.Client), 1})
}

func TestClusterReportsWhatWasDeclared(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Quorum: true, Direct: true, Session: 20 * time.Second, LagMax: 10 * time.Second})
	applyAll(t, provider{connect(t, c.Brokers[0].Address), connect(t, c.Brokers[1].Address), 3})
}

// provider uses separate connections for reads and writes, because the real provider opens one for each operation.
type provider struct {
	writer, reader *jsm.Manager
	replicas       int
}

func connect(t *testing.T, address string) *jsm.Manager {
	t.Helper()
	nc, err := nats.Connect("nats://"+address, nats.Timeout(harness.Patience), nats.NoReconnect())
	scenario.Must(t, err)
	t.Cleanup(nc.Close)
	manager, err := jsm.New(nc, jsm.WithPedanticRequests(), jsm.WithTimeout(harness.Patience))
	scenario.Must(t, err)
	return manager
}

func applyAll(t *testing.T, p provider) {
	for _, r := range streams {
		t.Run("stream "+r.name, func(t *testing.T) { r.apply(t, p.applyStream) })
	}
	for _, r := range consumers {
		t.Run("consumer "+r.name, func(t *testing.T) { r.apply(t, p.applyConsumer) })
	}
	t.Run("key-value bucket", p.applyKeyValue)
	t.Run("object bucket", p.applyObjectStore)
}

func (r resource) apply(t *testing.T, apply func(t *testing.T, name string, fields ...string)) {
	apply(t, r.name, r.fixed)
	apply(t, r.name, r.fixed, r.optional)
	apply(t, r.name, r.fixed)
}

// declare sets the fields in a configuration, and checks that the server has the API level for them.
func (p provider) declare(t *testing.T, config any, fields []string) {
	t.Helper()
	for _, members := range fields {
		scenario.Must(t, json.Unmarshal([]byte("{"+members+"}"), config))
	}
	required, err := api.RequiredApiLevel(config)
	scenario.Must(t, err)
	level, err := p.writer.MetaApiLevel(true)
	scenario.Must(t, err)
	if level < required {
		t.Fatalf("the server has API level %d, but the provider requires %d", level, required)
	}
}

func (p provider) applyStream(t *testing.T, name string, fields ...string) {
	declared := api.StreamConfig{
		Name: name, Replicas: p.replicas, Duplicates: 2 * time.Minute, AllowDirect: true,
		MaxConsumers: -1, MaxMsgs: -1, MaxMsgsPer: -1, MaxBytes: -1, MaxMsgSize: -1,
	}
	p.declare(t, &declared, fields)
	known, err := p.writer.IsKnownStream(name)
	scenario.Must(t, err)
	if known {
		stream, err := p.writer.LoadStream(name)
		scenario.Must(t, err)
		scenario.Must(t, stream.UpdateConfiguration(declared))
	} else {
		_, err := p.writer.NewStreamFromDefault(name, declared)
		scenario.Must(t, err)
	}
	stream, err := p.reader.LoadStream(name)
	scenario.Must(t, err)
	read := stream.Configuration()
	read.Metadata = jsm.FilterServerMetadata(read.Metadata)
	expectEmptyPlan(t, declared, read)
}

func (p provider) applyConsumer(t *testing.T, name string, fields ...string) {
	declared := api.ConsumerConfig{
		Name: name, Durable: name, AckPolicy: api.AckExplicit, AckWait: 30 * time.Second, MaxDeliver: -1, MaxAckPending: 20000, SampleFrequency: "0%",
	}
	p.declare(t, &declared, fields)
	_, err := p.writer.NewConsumerFromDefault("DEFAULTS", declared)
	scenario.Must(t, err)
	consumer, err := p.reader.LoadConsumer("DEFAULTS", name)
	scenario.Must(t, err)
	read := consumer.Configuration()
	read.Metadata = jsm.FilterServerMetadata(read.Metadata)
	// The provider reads a missing frequency as 0%, and lets the server choose max_waiting.
	if read.SampleFrequency == "" {
		read.SampleFrequency = "0%"
	}
	if declared.MaxWaiting == 0 {
		read.MaxWaiting = 0
	}
	expectEmptyPlan(t, declared, read)
}

// clients returns the writer and the reader for buckets, which the provider manages with nats.go.
func (p provider) clients(t *testing.T) (writer, reader jetstream.JetStream) {
	t.Helper()
	writer, err := jetstream.New(p.writer.NatsConn(), jetstream.WithDefaultTimeout(harness.Patience))
	scenario.Must(t, err)
	reader, err = jetstream.New(p.reader.NatsConn(), jetstream.WithDefaultTimeout(harness.Patience))
	scenario.Must(t, err)
	return writer, reader
}

func (p provider) applyKeyValue(t *testing.T) {
	writer, reader := p.clients(t)
	for _, declared := range []jetstream.KeyValueConfig{
		{Bucket: "settings", Replicas: p.replicas, History: 5, MaxValueSize: -1, MaxBytes: -1},
		{Bucket: "settings", Replicas: p.replicas, History: 10, MaxValueSize: 1024, MaxBytes: 1 << 20, TTL: time.Hour, Description: "flags"},
		{Bucket: "settings", Replicas: p.replicas, History: 1, MaxValueSize: -1, MaxBytes: -1, TTL: time.Minute, LimitMarkerTTL: time.Minute},
	} {
		_, err := writer.CreateOrUpdateKeyValue(t.Context(), declared)
		scenario.Must(t, err)
		bucket, err := reader.KeyValue(t.Context(), declared.Bucket)
		scenario.Must(t, err)
		status, err := bucket.Status(t.Context())
		scenario.Must(t, err)
		read := status.Config()
		read.Metadata = jsm.FilterServerMetadata(read.Metadata)
		expectEmptyPlan(t, declared, read)
	}
}

func (p provider) applyObjectStore(t *testing.T) {
	writer, reader := p.clients(t)
	for _, declared := range []jetstream.ObjectStoreConfig{
		{Bucket: "files", Replicas: p.replicas, MaxBytes: -1},
		{Bucket: "files", Replicas: p.replicas, MaxBytes: 1 << 30, TTL: time.Hour, Description: "invoices", Compression: true},
	} {
		_, err := writer.CreateOrUpdateObjectStore(t.Context(), declared)
		scenario.Must(t, err)
		stream, err := reader.Stream(t.Context(), "OBJ_"+declared.Bucket)
		scenario.Must(t, err)
		read := stream.CachedInfo().Config
		expectEmptyPlan(t, declared, jetstream.ObjectStoreConfig{
			Bucket: declared.Bucket, Replicas: read.Replicas, MaxBytes: read.MaxBytes, TTL: read.MaxAge, Description: read.Description,
			Compression: read.Compression == jetstream.S2Compression, Storage: read.Storage, Placement: read.Placement,
		})
	}
}

// expectEmptyPlan compares times as text, like the provider, so that their zones count.
func expectEmptyPlan(t *testing.T, declared, read any) {
	t.Helper()
	asText := cmp.Transformer("RFC3339", func(at time.Time) string { return at.Format(time.RFC3339) })
	if diff := cmp.Diff(declared, read, cmpopts.EquateEmpty(), asText); diff != "" {
		t.Errorf("the next plan would not be empty (-declared +read):\n%s", diff)
	}
}
