package harness

import (
	"flag"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
)

var brokers = flag.Int("brokers", 1, "make each server of the tests the last of this many brokers in a cluster of its own")

// Brokers returns the value of the flag -brokers.
func Brokers() int { return *brokers }

// ensembles are the addresses of ZooKeeper by the data directories of servers.
var ensembles struct {
	mu      sync.Mutex
	address map[string]string
}

// among starts the other brokers of a cluster, unless an earlier server on the same data has done it. It returns the
// arguments that make a server one of them.
func among(t testing.TB, data string) []string {
	ensembles.mu.Lock()
	defer ensembles.mu.Unlock()
	at := ensembles.address[data]
	if at == "" {
		at = zookeepertest.Start(t).Address
		for range *brokers - 1 {
			Start(t, "--zookeeper", at)
		}
		if ensembles.address == nil {
			ensembles.address = make(map[string]string)
		}
		ensembles.address[data] = at
	}
	return []string{"--zookeeper", at}
}

// isAlone reports whether a server would have no other brokers.
func (s *Server) isAlone() bool {
	return !slices.ContainsFunc(append(slices.Clone(s.args), s.env...), func(one string) bool {
		return strings.Contains(strings.ToLower(one), "zookeeper") || strings.Contains(one, "metadata")
	})
}
