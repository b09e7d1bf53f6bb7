package simtest

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestSharedRulesAndKafkaSettingsNeedLevel8(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		c.Broker(2).Stop() // the level does not rise without it
		c.Broker(1).Stop()
		sim.SetLevel(t, c, 7)
		c.Broker(1).Start()
		root, admin := as("root", 1), loggedIn(t, c.Broker(1), "root hush")
		wantAnswer(t, admin, "GROUP CREATE g", "+OK")
		for _, request := range []string{
			"ACL ADD * consume topic:t", "GROUP CREATE h session_timeout=1m", "GROUP ALTER g heartbeat_interval=2s", "RESTORE CHECK 0 11\r\n{\"level\":8}",
		} {
			wantAnswer(t, admin, request, "needs version 0.5.0")
		}
		wantKafkaAnswer(t, root, kafkaconn.ChangeGroupConfigs("g", kmsg.IncrementalAlterConfigOpSet, "consumer.session.timeout.ms=60000"), kerr.InvalidRequest)
		wantKafkaAnswer(t, root, kafkaconn.CreateACLs("* DENY READ TOPIC LITERAL t", "a ALLOW READ TOPIC LITERAL t"), kerr.InvalidRequest)
		wantACLs(t, root, kafkaconn.AllACLs)
	})
}
