package simtest

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestVariableAsPasswordCreatesNoAdministrator(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const config = "auth: {admin: root, admin_password: '${ADMIN_PASSWORD}'}"
		c := sim.Start(t, testcluster.Options{Alone: true})
		b := c.Brokers[0]
		b.Stop()
		c.SetConfig(config)
		if err := b.TryStart(); err == nil || !strings.Contains(err.Error(), "names a variable") {
			t.Fatalf("a start without users: %v", err)
		}
		c.SetConfig("auth: {admin: root, admin_password: 007}")
		c.SetLogin("root", "007")
		b.Start()
		b.Stop()
		c.SetConfig(config)
		b.Start()
		loggedIn(t, b, "root 007")
	})
}
