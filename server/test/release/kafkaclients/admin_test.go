package kafkaclients

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// startSecured starts a server whose console is logged in as root. All passwords are hush.
func startSecured(t *testing.T) *shell {
	s := start(t, "TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=hush")
	s.console.Set("TRUNKLINE_USER", "root")
	s.console.Set("TRUNKLINE_PASSWORD", "hush")
	return s
}

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	scenario.Must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func loginFile(t *testing.T, user string) string {
	return fileWith(t, fmt.Sprintf("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=%q password=\"hush\";\n", user))
}

func TestToolsSetUpAUserWhoseStreamsRunWithPrefixes(t *testing.T) {
	t.Parallel()
	const user = "app@example.com"
	java, s := kafkad.Find(t), startSecured(t)
	run := func(command, want string) {
		t.Helper()
		words := strings.Fields(command)
		if out, errs := java.Run(t, "", words[0],
			append(words[1:], "--bootstrap-server", s.Kafka, "--command-config", loginFile(t, "root"))...); !harness.Matches(want, out) {
			t.Fatalf("%s:\n%s%swant\n%s", command, out, errs, want)
		}
	}
	const configs = "kafka.admin.ConfigCommand --user " + user
	const allow = tools + "AclCommand --add --resource-pattern-type prefixed --allow-principal User:" + user
	run(allow+" --operation All --topic copier- --group copier --transactional-id copier-", "…")
	run(allow+" --operation Read --operation Write --topic i --topic ou", "…")
	run(configs+" --alter --add-config SCRAM-SHA-512=[iterations=8192,password=hush]", "…Completed…")

	// The rest runs on a restored server.
	backup := filepath.Join(t.TempDir(), "backup")
	s.play(t, `
		$ trunkline topic create in > /dev/null
		$ trunkline topic create out > /dev/null
		$ trunkline user alter app@example.com --bytes-in 1MiB > /dev/null
		$ printf 'a\nb\nc\n' | trunkline pub in --lines --key k > /dev/null 2>&1
		$ trunkline backup `+backup+` > /dev/null 2>&1`)
	written := s.acls(t)
	s = startSecured(t)
	s.play(t, `$ trunkline restore `+backup+` > /dev/null 2>&1`)
	if restored := s.acls(t); len(written) != 7 || !slices.Equal(restored, written) {
		t.Errorf("%q are restored as %q", written, restored)
	}
	run(configs+" --describe", "…producer_byte_rate=1048576…SCRAM-SHA-512=iterations=8192…")
	plan := tools + "reassign.ReassignPartitionsCommand --reassignment-json-file " +
		fileWith(t, `{"version":1,"partitions":[{"topic":"in","partition":0,"replicas":[1]}]}`)
	run(plan+" --execute", "…Successfully started…")
	run(plan+" --verify", "…in-0 is completed…")

	kill := startProgram(t, java.Command(t.Context(), "testdata/Counter.java", s.Kafka, t.TempDir(), loginFile(t, user)))
	client, err := kgo.NewClient(kgo.SeedBrokers(s.Kafka), kgo.SASL(scram.Auth{User: user, Pass: "hush"}.AsSha512Mechanism()),
		kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	scenario.Must(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), kafkad.Patience)
	defer cancel()
	for count := ""; count != "3"; {
		fetches := client.PollFetches(ctx)
		scenario.Must(t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { count = string(r.Value) })
	}
	kill()
	s.play(t, `
		$ TRUNKLINE_USER=app@example.com trunkline topic copy in copier-in 2>&1 | grep -c 'may not see the settings'
		1`)
	run(tools+"AclCommand --remove --force --resource-pattern-type match --topic in", "…")
	if left := s.acls(t); len(left) != 5 {
		t.Errorf("%q are left", left)
	}
}

func TestScriptOfTheManualSetsUpAUser(t *testing.T) {
	t.Parallel()
	java, s, dir := kafkad.Find(t), startSecured(t), t.TempDir()
	for name, class := range map[string]string{"kafka-configs.sh": "kafka.admin.ConfigCommand", "kafka-acls.sh": tools + "AclCommand"} {
		launcher := fmt.Sprintf("#!/bin/sh\nexec '%s' \"$@\"\n", strings.Join(java.Command(t.Context(), class).Args, "' '"))
		// a file written here could be busy after a fork
		install := exec.CommandContext(t.Context(), "install", fileWith(t, launcher), filepath.Join(dir, name))
		scenario.Must(t, install.Run())
	}
	files := map[string]string{}
	for _, block := range manual.Blocks(t, "../../../../docs/guides/kafka-admin.md") {
		files[block.File] = block.Text
	}
	credentials := fileWith(t, strings.ReplaceAll(files["root.properties"], "PASSWORD", "hush"))
	script := strings.NewReplacer("127.0.0.1:9092", s.Kafka, "root.properties", credentials).Replace(files["add-user.sh"])
	if !strings.Contains(script, s.Kafka) {
		t.Fatalf("the script does not name the server:\n%s", script)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Env = append(os.Environ(), "PATH="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	if code := kafkaconn.Dial(t, s.Kafka).LogIn("app@example.com", "a-long-secret"); code != 0 {
		t.Errorf("the login gets error %d", code)
	}
	if all := s.acls(t); len(all) != 3 {
		t.Errorf("the ACLs are %q", all)
	}
}

func (s *shell) acls(t *testing.T) []string {
	c := kafkaconn.Dial(t, s.Kafka)
	c.LogIn("root", "hush")
	return c.ACLs(kafkaconn.AllACLs)
}

// If the server returned a retriable error, the call would end with a TimeoutException and fail the test.
func TestAdminGetsAnAnswerOrARefusalForEveryCall(t *testing.T) {
	t.Parallel()
	java, s := kafkad.Find(t), startSecured(t)
	s.play(t, `$ trunkline topic create t > /dev/null`)
	want := map[string]string{
		"clientInstanceId":               "IllegalStateException", // the client's telemetry is off
		"removeMembersFromConsumerGroup": "UnknownMemberIdException",
		"alterReplicaLogDirs":            "LogDirNotFoundException",
		"describeShareGroups":            "GroupIdNotFoundException", // t is a consumer group
		"alterShareGroupOffsets":         "GroupIdNotFoundException",
		"deleteShareGroupOffsets":        "GroupIdNotFoundException",
		"deleteShareGroups":              "GroupIdNotFoundException",
		"deleteStreamsGroups":            "GroupIdNotFoundException",
	}
	for name := range strings.FieldsSeq(`abortTransaction addRaftVoter removeRaftVoter describeMetadataQuorum unregisterBroker updateFeatures electLeaders
		createDelegationToken renewDelegationToken expireDelegationToken describeDelegationToken describeStreamsGroups`) {
		want[name] = "UnsupportedVersionException"
	}
	out, _ := java.Run(t, "", "testdata/EveryCall.java", s.Kafka, loginFile(t, "root"))
	for _, call := range regexp.MustCompile(`(?m)^call (\w+) (\w+)$`).FindAllStringSubmatch(out, -1) {
		if outcome := cmp.Or(want[call[1]], "answered"); call[2] != outcome {
			t.Errorf("%s, want %s", call[0], outcome)
		}
	}
	if !strings.Contains(out, "call close answered") {
		t.Errorf("not all methods were called:\n%s", out)
	}
}
