package kafka

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

func TestKafkasToolsChangeTopics(t *testing.T) {
	j := kafkad.Find(t)
	s := harness.StartIn(t, nil, "--kafka", harness.FreeAddress(t))
	const topics, configs = "org.apache.kafka.tools.TopicCommand", "kafka.admin.ConfigCommand"
	for _, step := range []struct{ class, args, want string }{
		{topics, "--create --topic __a..b --partitions 2 --config cleanup.policy=compact --config segment.ms=100", "Created topic __a..b."},
		{configs, "--alter --topic __a..b --add-config retention.ms=604800000,cleanup.policy=[delete,compact] --delete-config segment.ms", "Completed"},
		{topics, "--describe", "PartitionCount: 2\tReplicationFactor: 1\tConfigs: cleanup.policy=delete,compact,retention.ms=604800000\n"},
	} {
		out, errs := j.Run(t, "", step.class, append([]string{"--bootstrap-server", s.Kafka}, strings.Fields(step.args)...)...)
		if !strings.Contains(out, step.want) {
			t.Fatalf("%s prints\n%s%s", step.args, out, errs)
		}
	}
}
