package kafkawire

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func TestNameWithAnAtSignRaisesTheFormatAndSurvivesAKill(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "USER ADD ops@example.com admin=true password=x")
	s.Kill()
	meta, err := os.ReadFile(filepath.Join(s.Data, "meta.properties"))
	must(t, err)
	if !strings.Contains(string(meta), "format=7") || strings.Contains(string(meta), "lasting.format=0") {
		t.Errorf("earlier versions would open the directory:\n%s", meta)
	}
	s.Restart()
	login := scram.Auth{User: "ops@example.com", Pass: "x"}
	must(t, newClient(t, s.Kafka, kgo.SASL(login.AsSha256Mechanism())).Ping(patient(t)))
}
