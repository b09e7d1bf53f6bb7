package replication

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestStarvedBrokerKeepsItsPluginsAndItsSession(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	s := c.Leader.Server
	plugins := s.Plugins()
	for range 20 { // enough work for the whole time
		c.Dial(c.Leader).Send(strings.Repeat("METADATA\r\n", 1000))
	}
	feed := testenv.Starve(t, s.PID())
	<-time.After(3 * c.Options.Session)
	feed()
	c.Verify()
	c.CheckRegistered(c.Leader)
	if now := s.Plugins(); !maps.Equal(now, plugins) {
		t.Errorf("the plugins were %v, and are %v", plugins, now)
	}
}
