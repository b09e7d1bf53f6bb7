package kafkaclients

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// securedKafka has two more listeners, which require a login. The user reader has a password for SCRAM-SHA-256 and only
// the permissions of a mirror. The superuser admin has a password for PLAIN.
type securedKafka struct {
	realKafka
	sasl, tls string // options of a mirror for each listener
}

func startSecuredSource(t *testing.T, settings ...string) securedKafka {
	ca := testcert.NewCA(t)
	pair := ca.Server(t).Pair
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	scenario.Must(t, err)
	keystore := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}))
	sasl, tls := harness.FreeAddress(t), harness.FreeAddress(t)
	listeners := kafkad.Listeners + ",SASL://" + sasl + ",TLS://" + tls
	for _, prefix := range []string{"listener.name.sasl.", "listener.name.tls."} {
		const module = ".sasl.jaas.config=org.apache.kafka.common.security."
		settings = append(settings, prefix+"plain"+module+`plain.PlainLoginModule required user_admin="secret";`,
			prefix+"scram-sha-256"+module+"scram.ScramLoginModule required;", prefix+"scram-sha-512"+module+"scram.ScramLoginModule required;")
	}
	k := startSource(t, append(settings, "listeners="+listeners, "advertised.listeners="+listeners,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT,TLS:SASL_SSL",
		"listener.name.sasl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		"ssl.keystore.type=PEM", "ssl.keystore.location="+fileWith(t, string(keystore)),
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS;User:admin")...)

	user := kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: "reader", Mechanism: 1, Iterations: 4096, Salt: []byte(rand.Text())}
	user.SaltedPassword, err = pbkdf2.Key(sha256.New, "secret", user.Salt, int(user.Iterations), sha256.Size)
	scenario.Must(t, err)
	send(k.side, &kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{user}},
		func(r *kmsg.AlterUserSCRAMCredentialsResponse) int16 { return r.Results[0].ErrorCode })
	for operation, resource := range map[kmsg.ACLOperation]kmsg.ACLResourceType{
		kmsg.ACLOperationRead: kmsg.ACLResourceTypeTopic, kmsg.ACLOperationDescribeConfigs: kmsg.ACLResourceTypeTopic,
		kmsg.ACLOperationDescribe: kmsg.ACLResourceTypeGroup,
	} {
		rule := kmsg.CreateACLsRequestCreation{ResourceType: resource, ResourceName: "*", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:reader", Host: "*", Operation: operation, PermissionType: kmsg.ACLPermissionTypeAllow}
		send(k.side, &kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{rule}},
			func(r *kmsg.CreateACLsResponse) int16 { return r.Results[0].ErrorCode })
	}
	return securedKafka{k, fmt.Sprintf("kafka: %q", sasl), fmt.Sprintf("kafka: %q, tls: {ca: %q}", tls, ca.File)}
}

func mirrorFile(t *testing.T, options string) string {
	return fileWith(t, "mirrors: [{name: old, "+options+"}]\n")
}

// mirrored has both sides of the mirror old.
type mirrored struct {
	t              *testing.T
	source, target *side
	broker         *testcluster.Broker
}

// compare waits until a partition has the same offsets on both sides, and compares its records.
func (m *mirrored) compare(topic string, id int32, records int) {
	m.t.Helper()
	awaitCopy(m.t, m.broker, topic, func(c answer.MirrorTopic) bool {
		return int(id) < len(c.Ends) && int64(c.Ends[id]) == m.source.offsetAt(topic, id, logEnd) && c.Error == "" && c.Lost == 0 &&
			m.target.offsetAt(topic, id, logStart) == m.source.offsetAt(topic, id, logStart)
	})
	if got, want := m.target.read(topic, id), m.source.read(topic, id); !slices.Equal(got, want) || len(got) != records {
		m.t.Errorf("%s/%d has\n%swant %d records:\n%s", topic, id, got, records, want)
	}
}

// Each case prepares the source, and returns its steps for the time when the mirror runs.
var mirrorCases = map[string]func(m *mirrored, topic string) func(){
	"compressed": copyCompressed, "compacted": copyCompacted, "transactions": copyTransactions, "trimmed": copyTrimmed, "stamped": copyAppendTimes,
	"large": copyLargeBatches, "defaults": copyDefaults, "keyed": copyPartitioner,
	"grown": copyNewPartitions, "consumed": copyGroups, "recreated": keepRecreated,
}

func TestMirrorCopiesKafkaFaithfully(t *testing.T) {
	source := startSecuredSource(t, "log.cleaner.enable=true", "log.cleaner.backoff.ms=100", "log.cleaner.dedupe.buffer.size=4000000",
		"message.max.bytes=10000000", "log.retention.bytes=5000000000", "log.cleaner.delete.retention.ms=7200000")
	m := &mirrored{t: t, source: source.side}
	steps := make(map[string]func())
	for topic, prepare := range mirrorCases {
		steps[topic] = prepare(m, topic)
	}
	t.Run("check", func(t *testing.T) { checkLogins(t, source) })
	s := harness.Start(t, "--kafka", harness.FreeAddress(t), "-c", mirrorFile(t, source.tls+", user: reader, password: secret"))
	for topic, run := range steps {
		t.Run(topic, func(t *testing.T) {
			*m = mirrored{t, newSide(t, source.Address), newSide(t, s.Kafka), testcluster.BrokerOf(t, s)}
			run()
		})
	}

	target := newSide(t, s.Kafka)
	if err := target.with().client.ProduceSync(patient(t), &kgo.Record{Topic: "compressed"}).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("a write to a copy returns %v", err)
	}
	s.KillPlugin("bridge", "mirror.old", syscall.SIGKILL) // its successor compares each copy with the source
	operator := &shell{s, harness.NewConsole(t, s.Client)}
	operator.play(t, "$ trunkline topic rm recreated --yes\n…")
	awaitCopy(t, testcluster.BrokerOf(t, s), "recreated", func(c answer.MirrorTopic) bool { return c.State == answer.MirrorSynced })
	operator.play(t, "$ trunkline mirror promote old\n…")
	for topic := range steps {
		if got, want := target.produce(topic, 0, "next"), source.end(topic); got != want {
			t.Errorf("%s continues at offset %d, want %d", topic, got, want)
		}
	}
}

func checkLogins(t *testing.T, source securedKafka) {
	console := harness.NewConsole(t, harness.FreeAddress(t)) // the check needs no server
	for _, row := range []struct {
		options, want string
		isRefused     bool
	}{
		{source.sasl + ", user: reader, password: secret", "…large…billing…", false},
		{source.sasl + ", user: admin, password: secret, sasl: plain", "…large…11 MiB…billing…Users to add…reader…ACLs to add…User:reader…", false},
		{source.tls + ", user: admin, password: secret", "…large…11 MiB…billing…Users to add…reader…ACLs to add…User:reader…", false},
		{source.sasl + ", user: admin, password: secret", "…check the options user, password and sasl…", true},
		{source.tls + ", user: reader, password: wrong", "…check the options user, password and sasl…", true},
		{source.sasl, "…SASL…", true},
		{strings.Split(source.tls, ",")[0] + ", user: reader, password: secret", "…tls…", true},
	} {
		out, code := console.Run(t, "trunkline-server mirror check -c "+mirrorFile(t, row.options))
		if !harness.Matches(row.want, out) || (code != "0") != row.isRefused {
			t.Errorf("%s: exit code %s\n%swant %s", row.options, code, out, row.want)
		}
	}
}

func copyCompressed(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	for _, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(),
		kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		m.source.with(kgo.ProducerBatchCompression(codec)).produce(topic, 0, "a", "", "c")
	}
	return func() { m.compare(topic, 0, 15) }
}

// The cleaner removes whole batches, and the first and the last record of a batch. It gives a delete horizon to the
// tombstone and to the markers of emptied transactions.
func copyCompacted(m *mirrored, topic string) func() {
	m.source.create(topic, 1, "cleanup.policy=compact", "segment.ms=60000", "min.cleanable.dirty.ratio=0")
	writer := m.source.with(kgo.TransactionalID(topic))
	for key, how := range map[string]kgo.TransactionEndTry{"a": kgo.TryCommit, "kept": kgo.TryCommit, "aborted": kgo.TryAbort} {
		scenario.Must(m.t, writer.client.BeginTransaction())
		writer.produce(topic, 0, key)
		scenario.Must(m.t, writer.client.EndTransaction(patient(m.t), how))
	}
	harness.Eventually(m.t, "the markers are written", func() bool { return m.source.end(topic) == 6 })
	for _, keys := range []string{"a", "a b c", "c d", "a c"} {
		m.source.produce(topic, 0, strings.Fields(keys)...)
	}
	m.source.write(&kgo.Record{Topic: topic, Key: []byte("d")})
	m.source.write(&kgo.Record{Topic: topic, Key: []byte("roll"), Value: []byte("v"), Timestamp: time.Now().Add(10 * time.Minute)})
	harness.Eventually(m.t, "Kafka has compacted", func() bool { return len(m.source.read(topic, 0)) == 6 })
	return func() {
		m.compare(topic, 0, 6)
		m.compareSettings(topic, "cleanup.policy", "delete.retention.ms", "segment.ms")
	}
}

func copyTransactions(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	first := m.source.with(kgo.TransactionalID("first"), kgo.TransactionTimeout(10*time.Minute))
	second := m.source.with(kgo.TransactionalID("second"))
	begin := func(s *side) {
		scenario.Must(m.t, s.client.BeginTransaction())
		s.produce(topic, 0, "a", "b")
	}
	end := func(s *side, how kgo.TransactionEndTry) {
		scenario.Must(m.t, s.client.EndTransaction(patient(m.t), how))
	}
	for _, how := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit, kgo.TryAbort} {
		begin(first)
		begin(second)
		m.source.produce(topic, 0, "plain")
		end(first, how)
		second.produce(topic, 0, "c")
		end(second, !how)
	}
	begin(second) // the stable offset is inside this aborted transaction
	m.source.produce(topic, 0, "plain")
	begin(first)
	second.produce(topic, 0, "c")
	end(second, kgo.TryAbort)
	return func() {
		awaitCopy(m.t, m.broker, topic, func(c answer.MirrorTopic) bool { return strings.Contains(c.Pending, "open transaction") })
		m.compare(topic, 0, 12)
		end(first, kgo.TryCommit)
		awaitCopy(m.t, m.broker, topic, func(c answer.MirrorTopic) bool { return c.Lag == 0 })
		m.compare(topic, 0, 14)
	}
}

func copyTrimmed(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	m.source.produce(topic, 0, "a", "b")
	m.source.produce(topic, 0, "c", "d", "e", "f")
	m.source.trim(topic, 3)
	return func() {
		m.compare(topic, 0, 3)
		m.source.trim(topic, 5)
		m.compare(topic, 0, 1)
		m.source.trim(topic, 6)
		m.compare(topic, 0, 0)
	}
}

func copyAppendTimes(m *mirrored, topic string) func() {
	m.source.create(topic, 1, "message.timestamp.type=LogAppendTime")
	m.source.produce(topic, 0, "a", "b", "c")
	return func() {
		m.compare(topic, 0, 3)
		m.compareSettings(topic, "message.timestamp.type")
	}
}

func copyLargeBatches(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	for _, size := range []int{2 << 20, 10, 9 << 20} {
		value := make([]byte, size)
		_, _ = rand.Read(value) // it cannot fail
		m.source.write(&kgo.Record{Topic: topic, Value: value})
	}
	m.source.with(kgo.ProducerBatchCompression(kgo.ZstdCompression())).write(&kgo.Record{Topic: topic, Value: make([]byte, 15<<20)})
	return func() { m.compare(topic, 0, 4) }
}

func copyDefaults(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	return func() {
		m.compare(topic, 0, 0)
		m.compareSettings(topic, "retention.ms", "retention.bytes", "max.message.bytes", "cleanup.policy")
	}
}

func (m *mirrored) compareSettings(topic string, names ...string) {
	got, want := m.target.settings(topic), m.source.settings(topic)
	for _, name := range names {
		if got[name] != want[name] {
			m.t.Errorf("%s is %q, want %q", name, got[name], want[name])
		}
	}
}

func copyPartitioner(m *mirrored, topic string) func() {
	m.source.create(topic, 3)
	for key := range strings.SplitSeq("abcdefghij", "") {
		m.source.produce(topic, int32(crc32.ChecksumIEEE([]byte(key))%3), key)
	}
	return func() { scenario.AwaitAnswer(m.t, m.broker, "METADATA "+topic, "crc32") }
}

func copyNewPartitions(m *mirrored, topic string) func() {
	return func() {
		m.compare("defaults", 0, 0) // the mirror has listed the topics
		m.source.create(topic, 1)
		m.source.produce(topic, 0, "a")
		m.compare(topic, 0, 1)
		m.source.grow(topic, 3)
		m.source.with().produce(topic, 2, "b", "c")
		m.compare(topic, 2, 2)
	}
}

func copyGroups(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	m.source.produce(topic, 0, "a", "b", "c", "d")
	m.source.commit("billing", topic, 3)
	m.source.commit("beyond the end", topic, 100)
	return func() {
		m.target.awaitCommitted("billing", 3)
		m.target.awaitCommitted("beyond the end", 4)
		m.source.commit("billing", topic, 1)
		m.target.awaitCommitted("billing", 1)
	}
}

func keepRecreated(m *mirrored, topic string) func() {
	m.source.create(topic, 1)
	m.source.produce(topic, 0, "a", "b")
	return func() {
		m.compare(topic, 0, 2)
		want := m.source.read(topic, 0)
		m.source.remove(topic)
		m.source.create(topic, 1)
		m.source.with().produce(topic, 0, "c", "d", "e")
		awaitCopy(m.t, m.broker, topic, func(c answer.MirrorTopic) bool {
			return c.State == answer.MirrorStopped && strings.Contains(c.Error, "was recreated")
		})
		if got := m.target.read(topic, 0); !slices.Equal(got, want) {
			m.t.Errorf("the copy has\n%swant\n%s", got, want)
		}
	}
}
