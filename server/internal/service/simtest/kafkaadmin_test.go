package simtest

import (
	"fmt"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func wantKafkaAnswer(t *testing.T, k *kafkaconn.Conn, r kmsg.Request, want *kerr.Error) {
	t.Helper()
	if got := kerr.TypedErrorForCode(kafkaconn.Code(k.Ask(r))); got != want {
		t.Errorf("%s: %v, want %v", kmsg.NameForKey(r.Key()), got, want)
	}
}

func wantACLs(t *testing.T, k *kafkaconn.Conn, filter string, want ...string) {
	t.Helper()
	if got := k.ACLs(filter); !slices.Equal(got, want) {
		t.Errorf("%s: %q, want %q", filter, got, want)
	}
}

// startWithRoot starts two brokers. as logs a user in whose password is hush.
func startWithRoot(t *testing.T) (c *testcluster.Cluster, as func(user string, broker int) *kafkaconn.Conn) {
	o := scenario.Options(2)
	o.Kafka = true
	c = sim.Start(t, o)
	wantKafkaAnswer(t, kafkaAt(t, c, c.Brokers[0]), kafkaconn.SetPassword("root", "hush", 4096), kerr.SecurityDisabled)
	scenario.Ask(t, c.Brokers[0], "USER ADD root admin=true password=hush", "DATA")
	c.SetLogin("root", "hush")
	scenario.AwaitAnswer(t, c.Broker(2), "TOPIC LIST", "NOT_AUTHENTICATED")
	return c, func(user string, broker int) *kafkaconn.Conn {
		loggedIn(t, c.Broker(broker), user+" hush")
		k := kafkaAt(t, c, c.Broker(broker))
		scenario.Must(t, kerr.ErrorForCode(k.LogIn(user, "hush")))
		return k
	}
}

func TestKafkasRequestsSetUpAUserForAllPortsAndBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root, other := as("root", 1), as("root", 2)
		acls := []string{
			"a@b.c ALLOW CREATE TOPIC PREFIXED shop", "a@b.c ALLOW READ GROUP PREFIXED my shop:",
			"a@b.c ALLOW WRITE TOPIC LITERAL *", "a@b.c DENY ALL TOPIC PREFIXED shop-x",
		}
		wantKafkaAnswer(t, root, kafkaconn.CreateACLs(acls...), nil)
		wantACLs(t, other, kafkaconn.AllACLs, acls...)
		admin := loggedIn(t, c.Broker(1), "root hush")
		harness.Eventually(t, "the broker warns", func() bool {
			admin.Ask("CLUSTER INFO")
			return strings.Contains(admin.Read(), "user a@b.c has rules and cannot log in")
		})
		wantKafkaAnswer(t, root, kafkaconn.SetPassword("a@b.c", "hush", 5000), nil)
		c.Broker(2).Kill()
		c.Broker(2).Start()
		other = as("root", 2)
		wantACLs(t, other, "ANY ANY ANY TOPIC MATCH shop-1", acls[0], acls[2])
		infos := other.Ask(kafkaconn.DescribePasswords()).(*kmsg.DescribeUserSCRAMCredentialsResponse).Results[0].CredentialInfos
		if len(infos) != 1 || infos[0].Iterations != 5000 {
			t.Errorf("the credentials are %+v", infos)
		}

		user, line := as("a@b.c", 2), loggedIn(t, c.Broker(2), "a@b.c hush")
		wantKafkaAnswer(t, user, kafkaconn.CreateTopic("shop-1", 1, 1), nil)
		wantKafkaAnswer(t, user, kafkaconn.CreateTopic("shop-x1", 1, 1), kerr.TopicAuthorizationFailed)
		wantAnswer(t, line, "SEND shop-1 x", "+OK")
		wantAnswer(t, line, "TOPIC INFO shop-1", `"settings":{"message.bytes":1048576,"partitioner":"murmur2","partitions":1,"replicas":1,"storage":"filelog"}`)
		res, err := c.Broker(2).HTTPClient().Get("http://a%40b.c:hush@" + c.Broker(2).HTTP + "/v1/topics/shop-1")
		scenario.Must(t, err)
		scenario.Must(t, res.Body.Close())
		if res.StatusCode != http.StatusOK {
			t.Errorf("HTTP answers %s", res.Status)
		}

		wantAnswer(t, admin, "ACL DELETE a@b.c kafka:all topic:shop-x> deny=true", "+OK")
		wantAnswer(t, admin, "ACL ADD a@b.c consume topic:shop-> deny=true", "+OK")
		wantAnswer(t, admin, "ACL TEST a@b.c consume topic:shop>", "is a prefix")
		wantACLs(t, other, "ANY DENY ANY ANY ANY ANY", "a@b.c DENY READ TOPIC PREFIXED shop-")
		wantKafkaAnswer(t, root, kafkaconn.DeletePassword("a@b.c"), nil)
		user.AwaitEnd()
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs(kafkaconn.AllACLs), nil)
		wantAnswer(t, admin, "USER INFO a@b.c", `"logins":[]`)
		for text, want := range map[string]bool{
			"ACL ADD a@b.c kafka:read group:my%20shop%3A": true, "ACL DELETE a@b.c consume": true,
			`"AlterUserScramCredentials a@b.c set SCRAM-SHA-512"`: true, "hush": false,
		} {
			if strings.Contains(c.Broker(1).Log(), text) != want {
				t.Errorf("%s in the log: %t", text, !want)
			}
		}
	})
}

func TestRefusedACLsAndPasswordsChangeNothing(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root := as("root", 1)
		const valid = "a ALLOW READ TOPIC LITERAL t"
		fromHost := kafkaconn.CreateACLs(valid, "a DENY READ TOPIC LITERAL t")
		fromHost.Creations[1].Host = "192.0.2.1"
		wantKafkaAnswer(t, root, fromHost, kerr.InvalidRequest)
		var many []string
		for i := range 900 {
			many = append(many, fmt.Sprint(valid, i))
		}
		for _, acls := range [][]string{
			{valid, "* DENY READ TOPIC LITERAL t*"}, {"* ALLOW READ TOPIC LITERAL t", "root DENY READ TOPIC LITERAL t"},
			{"root DENY READ TOPIC LITERAL t"}, {"ANONYMOUS DENY READ TOPIC LITERAL t"}, {"a ALLOW READ TOPIC LITERAL t.*"},
			{"a ALLOW CLUSTER_ACTION CLUSTER LITERAL kafka-cluster"}, {"a ALLOW ALL CLUSTER LITERAL other"}, {"a ALLOW ALL DELEGATION_TOKEN LITERAL t"},
			{"a ALLOW WRITE GROUP LITERAL g"}, {"a ALLOW READ GROUP PREFIXED "}, {"a ANY READ TOPIC LITERAL t"}, {"a ALLOW READ TOPIC MATCH t"}, many,
		} {
			wantKafkaAnswer(t, root, kafkaconn.CreateACLs(acls...), kerr.InvalidRequest)
		}
		wantKafkaAnswer(t, root, kafkaconn.SetPassword("a", "x", 1), kerr.UnacceptableCredential)
		wantKafkaAnswer(t, root, kafkaconn.SetPassword("$local", "x", 4096), kerr.UnacceptableCredential)
		wantKafkaAnswer(t, root, kafkaconn.DeletePassword("a"), kerr.ResourceNotFound)
		lockout := kafkaconn.DeletePassword("root")
		lockout.Deletions = append(lockout.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: "root", Mechanism: 1})
		wantKafkaAnswer(t, root, lockout, kerr.InvalidRequest)
		wantACLs(t, root, kafkaconn.AllACLs)

		wantKafkaAnswer(t, root, kafkaconn.CreateACLs(many[:800]...), nil)
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs(slices.Repeat([]string{kafkaconn.AllACLs}, 13)...), kerr.InvalidRequest)
		wantKafkaAnswer(t, root, kafkaconn.CreateACLs(valid), nil)
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs("ANY ANY WRONG ANY ANY ANY"), kerr.InvalidRequest)
		c.Stores[0].Kill()
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs(valid), kerr.RequestTimedOut)
		wantKafkaAnswer(t, root, kafkaconn.CreateACLs(many[0]), kerr.RequestTimedOut)
		wantACLs(t, root, kafkaconn.AllACLs, valid)
	})
}

func TestUserKeepsItsIDWhenPasswordAndACLsAreReplaced(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root, admin := as("root", 1), loggedIn(t, c.Broker(1), "root hush")
		provision := func() (id string) {
			wantKafkaAnswer(t, root, kafkaconn.SetPassword("a", "hush", 4096), nil)
			wantKafkaAnswer(t, root, kafkaconn.CreateACLs("a ALLOW READ TOPIC LITERAL t"), nil)
			admin.Ask("BACKUP LIST")
			return regexp.MustCompile(`a#\w+`).FindString(admin.Read())
		}
		before := provision()
		wantKafkaAnswer(t, root, kafkaconn.DeletePassword("a"), nil)
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs(kafkaconn.AllACLs), nil)
		if after := provision(); after != before || after == "" {
			t.Errorf("the id %q has become %q", before, after)
		}
	})
}

func TestToolsLiftOnlyDenialsWhoseEffectTheySee(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root, admin := as("root", 1), loggedIn(t, c.Broker(1), "root hush")
		for user, row := range map[string]struct {
			allow, deny string
			want        *kerr.Error
		}{
			"hidden":  {"consume topic:*.eu", "kafka:read topic:pay>", kerr.InvalidRequest},
			"own":     {"alter topic:p>", "alter topic:pay", kerr.InvalidRequest},
			"apart":   {"consume topic:*.eu", "consume topic:pay.us", nil},
			"visible": {"consume topic:>", "kafka:read topic:pay", nil},
		} {
			wantKafkaAnswer(t, root, kafkaconn.SetPassword(user, "hush", 4096), nil)
			wantAnswer(t, admin, "ACL ADD "+user+" "+row.allow, "+OK")
			wantAnswer(t, admin, "ACL ADD "+user+" "+row.deny+" deny=true", "+OK")
			denials := user + " DENY ANY ANY ANY ANY"
			wantKafkaAnswer(t, root, kafkaconn.DeleteACLs(denials), row.want)
			if left := root.ACLs(denials); (len(left) == 0) != (row.want == nil) {
				t.Errorf("%s has the denials %q", user, left)
			}
		}
	})
}

func TestReassignmentsAreMoves(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		o := scenario.Options(3, "cluster: {move_rate: 64KiB}")
		o.Kafka = true
		c := sim.Start(t, o)
		b := c.Broker(2)
		k := kafkaAt(t, c, b)
		c.CreateTopic("t", "partitions=2 replicas=1 segment.bytes=64KiB")
		wantPlaces := func(want string) {
			t.Helper()
			scenario.AwaitMoved(t, b)
			if all := scenario.Placements(t, b, "t"); fmt.Sprint(all[0].Replicas, all[1].Replicas) != want {
				t.Fatalf("the partitions are %+v, want %s", all, want)
			}
		}
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{1}, []int32{1}), nil)
		wantPlaces("[1] [1]")
		records := scenario.FillTo(t, b, "t/0", 500_000)

		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{2}), nil)
		listed := k.Ask(new(kmsg.ListPartitionReassignmentsRequest)).(*kmsg.ListPartitionReassignmentsResponse).Topics[0].Partitions[0]
		if got := fmt.Sprint(listed.Replicas, listed.AddingReplicas, listed.RemovingReplicas); got != "[2 1] [2] [1]" {
			t.Errorf("the move is listed as %s", got)
		}
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{3}), nil)
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", nil), nil)
		wantPlaces("[1] [1]")

		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", nil), kerr.NoReassignmentInProgress)
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{}), kerr.InvalidReplicaAssignment)
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{1, 2}), kerr.InvalidReplicationFactor)
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{1, 2}, []int32{1, 9}), kerr.InvalidReplicaAssignment)
		grow := kafkaconn.Reassign("t", []int32{3, 2}, []int32{3, 1})
		grow.AllowReplicationFactorChange = false
		wantKafkaAnswer(t, k, grow, kerr.InvalidReplicationFactor)
		wantAnswer(t, b.Line(), "TOPIC INFO t", `"replicas":1,`)

		grow.Version = 0
		wantKafkaAnswer(t, k, grow, nil)
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", nil), kerr.InvalidReplicaAssignment)
		c.Broker(1).Kill()
		c.Broker(1).Start()
		wantPlaces("[3 2] [3 1]")
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{2}, []int32{2}), nil)
		wantPlaces("[2] [2]")
		if got := scenario.Read(t, b, "t/0@earliest", records); len(got) != records {
			t.Errorf("%d of %d records are left", len(got), records)
		}
	})
}

func TestRulesForAllUsersApplyToLaterUsersAndRunningReaders(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root := as("root", 1)
		wantKafkaAnswer(t, root, kafkaconn.CreateTopics([]string{"public", "closed"}, 1), nil)
		acls := []string{
			"* ALLOW ALL TOPIC LITERAL public", "* ALLOW DESCRIBE CLUSTER LITERAL kafka-cluster",
			"* DENY ALL TOPIC LITERAL closed", "shop ALLOW WRITE TOPIC LITERAL closed",
		}
		wantKafkaAnswer(t, root, kafkaconn.CreateACLs(acls...), nil)
		wantKafkaAnswer(t, root, kafkaconn.SetPassword("shop", "hush", 4096), nil)
		wantKafkaAnswer(t, root, kafkaconn.SetPassword("*", "hush", 4096), kerr.UnacceptableCredential)
		c.Broker(2).Kill()
		c.Broker(2).Start()
		shop := as("shop", 2)
		wantACLs(t, shop, kafkaconn.AllACLs, acls...)
		wantKafkaAnswer(t, shop, kafkaconn.DeleteACLs(kafkaconn.AllACLs), kerr.ClusterAuthorizationFailed)
		wantKafkaAnswer(t, shop, kafkaconn.Metadata("public", false), nil)
		wantKafkaAnswer(t, shop, kafkaconn.Metadata("closed", false), kerr.TopicAuthorizationFailed)

		admin, reader := loggedIn(t, c.Broker(1), "root hush"), loggedIn(t, c.Broker(2), "shop hush")
		wantAnswer(t, admin, "ACL TEST shop produce topic:closed", `"user":"*"`)
		wantAnswer(t, reader, "ACL LIST shop", `"user":"*"`)
		wantAnswer(t, admin, "USER DELETE *", "-ERR")
		wantAnswer(t, admin, "BACKUP LIST", `"name":"*"`)
		wantAnswer(t, reader, "SUB public 1", "+OK")
		wantAnswer(t, admin, "ACL DELETE * kafka:all topic:public", "+OK")
		scenario.Expect(t, reader, "-ERR …NOT_ALLOWED…")
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs("* ANY ANY ANY ANY ANY"), nil)
		wantACLs(t, root, kafkaconn.AllACLs, acls[3])
	})
}

func TestKafkasRequestSetsOnlyTheByteRatesOfNamedUsers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const in, out = "producer_byte_rate", "consumer_byte_rate"
		_, as := startWithRoot(t)
		root := as("root", 1)
		dryRun := kafkaconn.SetQuota("user", "other", in, 2048)
		dryRun.ValidateOnly = true
		for _, r := range []kmsg.Request{dryRun, kafkaconn.SetQuota("user", "shop", in, 2048),
			kafkaconn.SetQuota("user", "shop", out, 4096), kafkaconn.SetQuota("user", "shop", in, 0)} {
			wantKafkaAnswer(t, root, r, nil)
		}
		for _, r := range []kmsg.Request{
			kafkaconn.SetQuota("client-id", "shop", in, 2048), kafkaconn.SetQuota("user", "*", in, 2048),
			kafkaconn.SetQuota("user", "shop", "request_percentage", 2048),
			kafkaconn.SetQuota("user", "shop", in, 1), kafkaconn.SetQuota("user", "shop", in, 2048.5), kafkaconn.SetQuota("user", "shop", in, math.NaN()),
		} {
			wantKafkaAnswer(t, root, r, kerr.InvalidRequest)
		}
		got := as("root", 2).Ask(&kmsg.DescribeClientQuotasRequest{Version: 1}).(*kmsg.DescribeClientQuotasResponse).Entries
		if len(got) != 1 || len(got[0].Values) != 1 || got[0].Values[0].Key != out || got[0].Values[0].Value != 4096 {
			t.Errorf("the quotas are %+v", got)
		}
	})
}

func TestDenialForAllUsersStaysIfAPermissionIsNotDeleted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root, admin := as("root", 1), loggedIn(t, c.Broker(1), "root hush")
		acls := []string{"* DENY READ TOPIC LITERAL t", "a ALLOW READ TOPIC LITERAL t", "a DENY READ TOPIC LITERAL x.eu"}
		wantKafkaAnswer(t, root, kafkaconn.CreateACLs(acls...), nil)
		wantAnswer(t, admin, "ACL ADD a consume topic:*.eu", "+OK") // Kafka's tools do not see it, so they may not lift its denial
		root.Ask(kafkaconn.DeleteACLs(kafkaconn.AllACLs))
		wantACLs(t, root, kafkaconn.AllACLs, acls...)
		wantAnswer(t, admin, "ACL DELETE a consume topic:*.eu", "+OK")
		wantKafkaAnswer(t, root, kafkaconn.DeleteACLs(kafkaconn.AllACLs), nil)
		wantACLs(t, root, kafkaconn.AllACLs)
	})
}
