package nats

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestOwnTopicsIgnoreTheDefaultsOfTheServer(t *testing.T) {
	var words []string
	for key, value := range ownTopic().Settings {
		words = append(words, key+"="+value)
	}
	r, err := request.ParseCreateTopic("own", words)
	if err != nil {
		t.Fatal(err)
	}
	want := setting.Defaults()
	want.RetentionTime = 0
	lossy := setting.Preset{"cleanup": "compact,delete", "retention.time": "1s", "retention.bytes": "1MiB", "sync": "never", "message.bytes": "1"}
	if got := lossy.Fill(r.Set, r.Given); got != want || r.Storage != "filelog" {
		t.Errorf("got %+v in %q", got, r.Storage)
	}
}
