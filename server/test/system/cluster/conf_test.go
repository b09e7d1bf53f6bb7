package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

const confDir = "../../../../conf/cluster"

// shell matches a block of commands on a page.
var shell = regexp.MustCompile("(?ms)^```console\n(.*?)^```$")

// The test follows docs/guides/cluster.md, and changes only the addresses, the directories and the owner of the secret.
func TestShippedConfigurationRunsThreeBrokers(t *testing.T) {
	t.Parallel()
	page := manual.Read(t, "../../../../docs/guides/cluster.md")
	config, err := os.ReadFile(filepath.Join(confDir, "trunkline.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	blocks := shell.FindAllStringSubmatch(page, -1)
	if len(blocks) != 3 {
		t.Fatalf("the page has %d blocks of commands, not two before the start and one after it", len(blocks))
	}
	etc := t.TempDir()
	console := harness.NewConsole(t, "127.0.0.1:1")
	play := func(block string) {
		t.Helper()
		steps := harness.Steps(t, block)
		console.Play(t, steps, strings.NewReplacer("/etc/trunkline", etc, "chown trunkline", "chown $(id -u)"))
	}
	play(blocks[0][1])
	play(blocks[1][1])
	var urls []string
	for range 3 {
		urls = append(urls, "127.0.0.1:"+freePorts(t))
	}
	var brokers []*harness.Server
	for i, address := range urls {
		text := string(config)
		for _, change := range [][2]string{
			{"broker1.example.com:8765, broker2.example.com:8765, broker3.example.com:8765", strings.Join(urls, ", ")},
			{"broker1.example.com:8765", address}, {"0.0.0.0:8765", address}, {"/etc/trunkline", etc}, {"/var/lib/trunkline", t.TempDir()},
		} {
			if strings.Count(text, change[0]) == 0 {
				t.Errorf("the configuration has no %s", change[0])
			}
			text = strings.ReplaceAll(text, change[0], change[1])
		}
		file := filepath.Join(etc, fmt.Sprintf("trunkline%d.yaml", i+1))
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		brokers = append(brokers, harness.Prepare(t, t.TempDir(), "-c", file, "--listen", address))
	}
	var starts sync.WaitGroup // voters wait for each other
	for _, b := range brokers {
		starts.Go(func() {
			if err := b.Launch(); err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(b.Kill)
		})
	}
	starts.Wait()
	if t.Failed() {
		return
	}
	for _, b := range brokers {
		harness.Eventually(t, "the broker has reached the others", func() bool { return strings.Count(b.Stderr(), "connected to broker") >= 2 })
	}
	console.Set("TRUNKLINE_URL", strings.Join(urls, ","))
	for _, exported := range regexp.MustCompile(`(TRUNKLINE_\w+)=(\S+)`).FindAllStringSubmatch(blocks[2][1], -1) { // each step has its own shell
		console.Set(exported[1], strings.ReplaceAll(exported[2], "/etc/trunkline", etc))
	}
	harness.Eventually(t, "there are a controller and three voters", func() bool {
		out, _ := console.Run(t, "trunkline cluster info")
		return strings.Contains(out, "controller: broker ") && strings.Contains(out, "voters: 1, 2, 3\n")
	})
	play(blocks[2][1])
}
