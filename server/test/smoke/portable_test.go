//go:build !linux || portable

package smoke

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/jump"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// On Linux, the later tiers cover the features in this file.

func TestPortableServerWarnsAndServesTheConsole(t *testing.T) {
	t.Parallel()
	server := harness.Start(t)
	if !strings.Contains(server.Stderr(), "not for production") {
		t.Errorf("the log has no warning:\n%s", server.Stderr())
	}
	response, err := testcluster.BrokerOf(t, server).HTTPClient().Get("http://" + server.HTTP + "/")
	scenario.Must(t, err)
	defer func() { _ = response.Body.Close() }()
	page, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK || !strings.Contains(string(page), "<html") {
		t.Errorf("the console responds with %s, %v:\n%s", response.Status, err, page)
	}
}

// The records exceed a socket's buffer, so that sendfile returns partial results.
func TestEachStoreReturnsLargeRecordsToKafkaClient(t *testing.T) {
	t.Parallel()
	var values []string
	for range 12 {
		value := make([]byte, 512<<10)
		_, _ = rand.Read(value) // never fails
		values = append(values, string(value))
	}
	for _, store := range []string{"filelog", "memory", "archive"} {
		t.Run(store, func(t *testing.T) {
			server := harness.Start(t, "--kafka", harness.FreeAddress(t))
			scenario.Ask(t, server, "TOPIC CREATE orders retention.bytes=32MiB storage="+store, "+OK")
			broker := testcluster.BrokerOf(t, server)
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			defer cancel()
			producer := dialKafka(t, broker, kgo.DefaultProduceTopic("orders"), kgo.DisableIdempotentWrite())
			for _, value := range values {
				scenario.Must(t, producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
			}
			if !slices.Equal(readKafka(t, broker, len(values), kgo.FetchMaxPartitionBytes(16<<20)), values) {
				t.Error("the records differ from those that were written")
			}
		})
	}
}

// renamed is the partitioner jump under a third party's name.
type renamed struct{ jump.Partitioner }

func (renamed) Describe(context.Context) (partitioner.Description, error) {
	return partitioner.Description{Name: "mine", Version: "1.0.0"}, nil
}

// TestServeAsPartitioner is the plugin of the next test, which saves building another program.
func TestServeAsPartitioner(*testing.T) {
	if flag.Arg(0) == "serve" {
		sdk.Serve(sdk.Plugin{Kind: sdk.KindPartitioner, Name: "mine", Version: "1.0.0", Partitioner: renamed{}})
	}
}

// A shell script starts the partitioner. Neither the shell nor sleep notices the server's exit, so only the watchdog can end them.
func TestThirdPartyPartitionerWorksAndNoProcessOutlivesKilledServer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	// With the variable, TestMain builds no programs.
	script := fmt.Sprintf("#!/bin/sh\nTRUNKLINE_TEST_BIN=. '%s' -test.run='^TestServeAsPartitioner$' serve &\n/bin/sleep 600\n", sys.Executable())
	config := fmt.Sprintf("plugins: {dir: %q, partitioner: {mine: {sha256: '%x'}}}\n", dir, sha256.Sum256([]byte(script)))
	scenario.Must(t, os.Chmod(dir, 0o700))
	syscall.ForkLock.RLock() // a child of another test would inherit the open script, which Linux then refuses to run
	err := os.WriteFile(filepath.Join(dir, "trunkline-plugin-partitioner-mine"), []byte(script), 0o700)
	syscall.ForkLock.RUnlock()
	scenario.Must(t, err)
	scenario.Must(t, os.WriteFile(filepath.Join(dir, "trunkline.yaml"), []byte(config), 0o600))
	server := harness.Start(t, "-c", filepath.Join(dir, "trunkline.yaml"))
	scenario.Ask(t, server, "TOPIC CREATE visits partitions=6 partitioner=mine", "+OK")
	harness.NewConsole(t, server.Client).Play(t, harness.Steps(t, "$ trunkline pub visits hello --key anna\nvisits/4@0 disk\n"), server.Ports())

	plugins := server.Plugins()
	groups := map[string]int{}
	for kind, pid := range map[string]int{"storage": plugins["storage"], "metadata": plugins["metadata"], "script": server.Plugin("partitioner", "mine")} {
		group, err := syscall.Getpgid(pid)
		if pid == 0 || err != nil {
			t.Fatalf("the %s plugin has no process: %v", kind, err)
		}
		groups[kind] = group
	}
	server.Kill()
	for kind, group := range groups {
		harness.Eventually(t, "the process group of the "+kind+" plugin is empty", func() bool { return syscall.Kill(-group, 0) != nil })
	}
}
