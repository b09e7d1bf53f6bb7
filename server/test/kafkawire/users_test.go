package kafkawire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func TestNameWithAnAtSignSurvivesAKill(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "USER ADD ops@example.com admin=true password=x")
	s.Kill()
	s.Restart()
	login := scram.Auth{User: "ops@example.com", Pass: "x"}
	must(t, newClient(t, s.Kafka, kgo.SASL(login.AsSha256Mechanism())).Ping(patient(t)))
}
