package integration

import (
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestRequestCommandReachesNATSServices(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s, nats.Name("shop\x1b[2J"))
	for range 2 {
		if _, err := nc.Subscribe("prices", func(m *nats.Msg) { _ = m.Respond([]byte(m.Header.Get("currency") + " for " + string(m.Data))) }); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := nc.SubscribeSync("silent"); err != nil || nc.FlushTimeout(harness.Patience) != nil {
		t.Fatal(err)
	}
	harness.NewConsole(t, s.Client).Play(t, harness.Steps(t, `$ trunkline request prices tea -H currency:EUR --timeout 1m
EUR for tea
$ printf milk | trunkline req prices -H currency:CHF --replies 2 --timeout 1m
CHF for milk
CHF for milk
$ trunkline request silent x --timeout 1s 2>/dev/null
[1]
$ trunkline client ls shop | awk '{print $4, $5}'
NAME LIBRARY
shop\x1b[2J go
`), s.Ports())
}
