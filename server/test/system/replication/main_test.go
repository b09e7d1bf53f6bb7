// Package replication provokes single faults in a cluster with replicas.
package replication

import (
	"os"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
