package kafkadiff

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

var accessDifferences = map[string]string{
	"DeleteTopics: with [app ALLOW ALL CLUSTER":  "refused, because it needs an ACL for the topic",
	"CreateACLs: without an equal":               "INVALID_REQUEST, because no rule can express it",
	"AlterUserSCRAMCredentials: both mechanisms": "accepted, instead of DUPLICATE_RESOURCE",
}

func TestAdministrationEqualsThatOfKafkaWithAnAuthorizer(t *testing.T) {
	kafka := kafkad.NewBroker(t, kafkad.Find(t), "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:root;User:ANONYMOUS", "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name=PLAINTEXT", "sasl.enabled.mechanisms=PLAIN", "sasl.mechanism.inter.broker.protocol=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "+
			`username="root" password="x" user_root="x" user_app="x";`, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
	client, err := kgo.NewClient(kgo.SeedBrokers(kafka.Address), kgo.SASL(plain.Auth{User: "root", Pass: "x"}.AsMechanism()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	kafka.Start(t, client.Ping)
	ours := harness.StartIn(t, []string{"TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=x"}, "--kafka", "127.0.0.1:0")
	var both [2]*script
	for i, address := range []string{kafka.Address, ours.Kafka} {
		s := &script{T: t, address: address}
		s.conn = s.logIn("root")
		s.conn.Ask(create("a-1", 1, 1))
		s.await(kafkaconn.ListOffsets("a-1", 0, -1))
		for _, part := range []func(*script){passwords, reassign, listResources, decide, filterACLs} {
			part(s)
		}
		both[i] = s
	}
	compare(t, both, accessDifferences)
}

func (s *script) logIn(user string) *kafkaconn.Conn {
	c := kafkaconn.Dial(s.T, s.address)
	if code := c.LogIn(user, "x"); code != 0 {
		s.Fatalf("%s cannot log in: %v", user, kerr.ErrorForCode(code))
	}
	return c
}

// setACLs replaces all ACLs, and waits until the new ones are read back.
func (s *script) setACLs(acls ...string) {
	s.ask("all", kafkaconn.DeleteACLs(kafkaconn.AllACLs))
	s.ask(acls[0], kafkaconn.CreateACLs(acls...))
	slices.Sort(acls)
	harness.Eventually(s.T, fmt.Sprint("the ACLs are ", acls), func() bool { return slices.Equal(s.conn.ACLs(kafkaconn.AllACLs), acls) })
}

func passwords(s *script) {
	type alter = kmsg.AlterUserSCRAMCredentialsRequest
	s.ask("a user", kafkaconn.SetPassword("app", "x", 4096))
	for _, n := range []int32{4095, 16385, 16384} {
		s.ask(fmt.Sprint(n, " iterations"), kafkaconn.SetPassword("a@b.c", "x", n))
	}
	s.await(kafkaconn.DescribePasswords("a@b.c"))
	s.ask("some", kafkaconn.DescribePasswords("a@b.c", "missing", "app", "app"))
	s.ask("no name", kafkaconn.SetPassword("", "x", 4096))
	s.ask("an unknown mechanism", with(kafkaconn.SetPassword("b", "x", 4096), func(r *alter) { r.Upsertions[0].Mechanism = 3 }))
	s.ask("set and delete", with(kafkaconn.SetPassword("app", "x", 4096), func(r *alter) { r.Deletions = kafkaconn.DeletePassword("app").Deletions }))
	s.ask("both mechanisms", with(kafkaconn.SetPassword("b", "x", 4096), func(r *alter) {
		r.Upsertions = append(r.Upsertions, r.Upsertions[0])
		r.Upsertions[1].Mechanism = 1
		r.Upsertions[1].SaltedPassword = make([]byte, 32)
	}))
	s.ask("delete", kafkaconn.DeletePassword("a@b.c"))
	s.ask("delete again", kafkaconn.DeletePassword("a@b.c"))
	for _, match := range []*string{new("app"), nil} {
		s.ask("a user",
			&kmsg.DescribeClientQuotasRequest{Version: 1, Components: []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", Match: match}}})
	}
	for _, rate := range []float64{1e9, 2048.5, -1, 0} {
		s.ask(fmt.Sprint("the rate ", rate), kafkaconn.SetQuota("user", "app", "producer_byte_rate", rate))
	}
	s.ask("an unknown quota", kafkaconn.SetQuota("user", "app", "other", 1e9))
}

func reassign(s *script) {
	for _, to := range [][]int32{{1}, nil, {}, {2}, {1, 1}, {1, 2}, {-1}} {
		s.ask(fmt.Sprintf("%#v", to), kafkaconn.Reassign("a-1", to))
	}
	s.ask("an unknown partition", in(0, kafkaconn.Reassign("a-1", []int32{1}, []int32{1})))
	s.ask("an unknown topic", kafkaconn.Reassign("b", []int32{1}))
	s.ask("all", kmsg.NewPtrListPartitionReassignmentsRequest())
	s.ask("an unknown topic", &kmsg.ListPartitionReassignmentsRequest{
		TimeoutMillis: 30_000, Topics: []kmsg.ListPartitionReassignmentsRequestTopic{{Topic: "b", Partitions: []int32{0}}},
	})
}

func listResources(s *script) {
	for _, kinds := range [][]int8{{2, 4}, {16}, {3}} {
		s.ask(fmt.Sprint(kinds), &kmsg.ListConfigResourcesRequest{Version: 1, ResourceTypes: kinds})
	}
	s.conn.Ask(kafkaconn.Produce("a-1", 0, kafkaconn.Batch("x")))
	for version := int16(7); version <= 11; version++ {
		for position := int64(-7); position <= -4; position++ {
			s.ask(fmt.Sprint("position ", position), in(version, kafkaconn.ListOffsets("a-1", 0, position)))
		}
	}
}

// decide notes the requests that each operation allows alone, and those that its denial takes from ALL.
func decide(s *script) {
	app := s.logIn("app")
	probes := []kmsg.Request{
		kafkaconn.Metadata("a-1", false), kafkaconn.Produce("a-1", 0, kafkaconn.Batch("x")), kafkaconn.Fetch("a-1", 0, 0), kafkaconn.ListOffsets("a-1", 0, -1),
		create("a-1", 1, 1), kafkaconn.CreatePartitions("a-1", 1), kafkaconn.DeleteRecords("a-1", 0, 0), kafkaconn.DeleteTopics("a-2"),
		kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeTopic, "a-1"), kafkaconn.ChangeConfigs("a-1", kmsg.IncrementalAlterConfigOpSet, "segment.ms=3600000"),
		&kmsg.HeartbeatRequest{Version: 4, Group: "a:b c"}, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"a:b"}},
		&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"a:b"}}, &kmsg.OffsetDeleteRequest{Group: "a:b"},
		(&kafkaconn.Transaction{ID: "a b"}).Init(time.Minute), &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"a b"}},
		kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeBroker, "1"), &kmsg.DescribeLogDirsRequest{Version: 4}, &kmsg.ListConfigResourcesRequest{Version: 1},
		kmsg.NewPtrListPartitionReassignmentsRequest(), kafkaconn.Reassign("a-1", nil),
	}
	for resource, operations := range sorted(map[string]string{
		"TOPIC PREFIXED a":              "ALL READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
		"GROUP PREFIXED a:":             "ALL READ DELETE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
		"TRANSACTIONAL_ID LITERAL a b":  "ALL WRITE DESCRIBE",
		"CLUSTER LITERAL kafka-cluster": "ALL CREATE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE",
	}) {
		for operation := range strings.FieldsSeq(operations) {
			for _, acls := range [][]string{{"app ALLOW " + operation + " " + resource},
				{"app ALLOW ALL " + resource, "app DENY " + operation + " " + resource}} {
				s.conn.Ask(create("a-2", 1, 1))
				s.setACLs(acls...)
				for _, r := range probes {
					isRefused := strings.Contains(fmt.Sprint(kerr.ErrorForCode(kafkaconn.Code(app.Ask(r)))), "AUTHORIZATION_FAILED")
					s.steps = append(s.steps, step{fmt.Sprint(kmsg.NameForKey(r.Key()), ": with ", acls), fmt.Sprint("refused: ", isRefused)})
				}
			}
		}
	}
}

func filterACLs(s *script) {
	s.setACLs("a@b.c ALLOW READ TOPIC LITERAL *", "a@b.c DENY ALL TOPIC PREFIXED a.", "b ALLOW READ TOPIC PREFIXED a.", "b ALLOW WRITE TOPIC LITERAL a.b",
		"b ALLOW READ GROUP PREFIXED *", "b ALLOW READ GROUP LITERAL a.b",
		"b ALLOW WRITE TRANSACTIONAL_ID PREFIXED ä >", "b ALLOW ALTER CLUSTER LITERAL kafka-cluster")
	s.ask("again", in(1, kafkaconn.CreateACLs("b ALLOW READ GROUP LITERAL a.b")))
	for _, subject := range []string{"ANY ANY ANY ANY", "b ANY ANY TOPIC", "* ANY ANY ANY",
		"ANY DENY ANY ANY", "ANY ANY READ ANY", "ANY ANY ALL ANY", "ANY ANY DESCRIBE ANY"} {
		for _, pattern := range []string{"ANY", "MATCH", "LITERAL", "PREFIXED"} {
			for _, name := range []string{"ANY", "*", "a.", "a.b", "a", ""} {
				filter := subject + " " + pattern + " " + name
				s.ask(filter, kafkaconn.DescribeACLs(filter))
			}
		}
	}
	for _, host := range []string{"*", "192.0.2.1"} {
		s.ask(host, with(kafkaconn.DescribeACLs(kafkaconn.AllACLs), func(r *kmsg.DescribeACLsRequest) { r.Host = &host }))
	}
	s.ask("overlapping filters", kafkaconn.DeleteACLs("ANY ANY ANY TOPIC MATCH a.b", "b ANY READ ANY ANY ANY", "c ANY ANY ANY ANY ANY"))
	s.ask("bad names", kafkaconn.CreateACLs("b ALLOW READ TOPIC LITERAL ", "b ALLOW ALTER CLUSTER LITERAL other"))
	s.ask("all users", kafkaconn.CreateACLs("* ALLOW READ TOPIC LITERAL a"))
	s.ask("all users", kafkaconn.DeleteACLs("* ANY ANY ANY ANY ANY"))
	s.ask("without an equal", kafkaconn.CreateACLs("b ALLOW CLUSTER_ACTION CLUSTER LITERAL kafka-cluster"))
	s.conn = s.logIn("app")
	s.ask("without a permission", kafkaconn.DescribePasswords("app"), "Results") // Kafka repeats the error without a name
	for _, r := range []kmsg.Request{
		kafkaconn.CreateACLs("app ALLOW READ TOPIC LITERAL a"), kafkaconn.DescribeACLs(kafkaconn.AllACLs), kafkaconn.DeleteACLs(kafkaconn.AllACLs),
		kafkaconn.SetPassword("app", "y", 4096), kafkaconn.Reassign("a-1", nil), &kmsg.DescribeClientQuotasRequest{Version: 1},
		kafkaconn.SetQuota("user", "app", "producer_byte_rate", 1e9), kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, "g"),
	} {
		s.ask("without a permission", r)
	}
}
