// Package tier tests object storage against a real SeaweedFS.
package tier

import (
	"os"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
