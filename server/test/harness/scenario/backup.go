package scenario

import (
	"context"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/clitest"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// RunBackupCommand runs the command backup or restore of the command line program, with a URL of the broker.
func RunBackupCommand(t *testing.T, b *testcluster.Broker, url string, args ...string) error {
	connect := func(ctx context.Context) (*trunkline.Client, error) {
		return trunkline.Dial(ctx, url, trunkline.WithDialer(b.DialContext))
	}
	return clitest.RunBackup(t.Context(), connect, args...)
}
