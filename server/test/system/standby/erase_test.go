package standby

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// filesWith returns the files below a directory that contain a text. A running server may delete files meanwhile.
func filesWith(dir, text string) (found []string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(text)) {
			found = append(found, path)
		}
		return nil
	})
	return found
}

// awaitFileWith waits until a file whose path matches a pattern contains a text.
func awaitFileWith(t *testing.T, dir, pattern, text string) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%s in %s contains %s", pattern, dir, text), func() bool {
		return slices.ContainsFunc(filesWith(dir, text), func(path string) bool { return harness.Matches(pattern, path) })
	})
}

func TestErasureByTheGuideLeavesNoPersonalData(t *testing.T) {
	testenv.Root(t)
	t.Parallel()
	const erased, kept = "anna@example.com", "bert@example.com"
	bucket := t.TempDir()
	p := &pair{t: t, console: harness.NewConsole(t, "")}
	p.primary = harness.Prepare(t, filepath.Join(harness.NewDisk(t, "ext4").At, "data"), "--kafka", harness.FreeAddress(t)) // the journal needs ext4
	p.primary.Setenv("TRUNKLINE_TIER_URL=file://"+bucket, "TRUNKLINE_TIER_DELETE_DELAY=3s", "TRUNKLINE_STORAGE_RESERVE=1MiB")
	p.primary.Restart()
	t.Cleanup(p.primary.Kill)
	p.writeConfig(configOf(t, "standby.md"))
	p.standby = harness.Start(t, "-c", filepath.Join(p.console.Dir, "trunkline.yaml"))

	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "VISITS", Subjects: []string{"visits.*"}})
	p.atPrimary("trunkline topic create profiles --partitions 3 --set cleanup=compact")
	p.atPrimary("trunkline topic create orders --partitions 3 --set tier=on --set segment.time=1s")
	client, err := trunkline.Dial(t.Context(), p.primary.Client)
	scenario.Must(t, err)
	defer client.Close()
	for n := range 21 { // the journal begins after 16 small writes
		for _, person := range [][2]string{{"c-7", kept}, {"c-1042", erased}} {
			for _, address := range []string{"profiles/2", "visits." + person[0], fmt.Sprint("orders/", n%3)} {
				_, err := client.PublishSync(t.Context(), address, &trunkline.Message{Key: []byte(person[0]), Value: []byte(person[1])})
				scenario.Must(t, err)
			}
		}
	}
	awaitFileWith(t, p.primary.Data, "…/logs/journal", erased)
	p.atPrimary("trunkline backup backup-1")
	for _, partition := range []string{"profiles-2", "VISITS-0", "orders-0"} {
		awaitFileWith(t, p.primary.Data, "…/"+partition+"/….log", erased)
		awaitFileWith(t, p.standby.Data, "…/"+partition+"/….log", erased)
	}
	awaitFileWith(t, bucket, "…", erased)
	awaitFileWith(t, p.console.Dir, "…/backup-1/…", erased)

	p.console.Set("TRUNKLINE_URL", p.primary.Client)
	for _, block := range manual.Blocks(t, guides+"erase.md") {
		if strings.Contains(block.Text, "$STANDBY") {
			p.await("whose name is in use again")
			p.awaitSameRecords("orders")
			scenario.AwaitAnswer(t, p.standby, "TOPIC INFO profiles", `"high_watermark":43`)
			scenario.AwaitAnswer(t, p.standby, "TOPIC INFO VISITS", `"high_watermark":42`)
			harness.Eventually(t, "the standby has the purge", func() bool {
				out, code := p.try("trunkline sub VISITS@earliest --exit")
				return code == "0" && !strings.Contains(out, erased)
			})
			p.console.Set("TRUNKLINE_URL", p.primary.Client)
		}
		p.console.Play(t, harness.Steps(t, block.Text), strings.NewReplacer())
	}
	p.awaitSameRecords("orders")
	for _, s := range []*harness.Server{p.standby, p.primary} {
		s.Term()
		s.Restart()
	}

	for _, dir := range []string{p.primary.Data, p.standby.Data, bucket, p.console.Dir} {
		var found []string
		t.Cleanup(func() { t.Log("files with the person's data:", found) })
		harness.Eventually(t, dir+" has no byte of the person", func() bool {
			found = filesWith(dir, erased)
			return len(found) == 0
		})
	}
	for topic, want := range map[string]int{"profiles": 1, "VISITS": 21, "orders/0": 7, "orders/1": 7, "orders/2": 7} {
		read := "trunkline sub " + topic + "@earliest --exit"
		for _, out := range []string{p.atPrimary(read), p.run(read)} {
			if got := strings.Count(out, kept); got != want {
				t.Errorf("%s has %d records of the other person, want %d", topic, got, want)
			}
		}
	}
}

func TestStandbyRepeatsErasures(t *testing.T) {
	p := start(t)
	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	const last = 80
	p.atPrimary(fmt.Sprintf("for n in $(seq %d); do trunkline pub s card-$n. -H Nats-Msg-Id:card-$n.; done", last))
	p.copyCluster()
	p.awaitSameRecords("S")
	erase := func(seqs string) {
		p.atPrimary(`for n in ` + seqs + `; do trunkline request '$JS.API.STREAM.MSG.DELETE.S' '{"seq":'$n'}' | grep success; done`)
	}
	awaitErased := func(seqs ...int) {
		t.Helper()
		for _, seq := range seqs {
			text := fmt.Sprintf("card-%d.", seq)
			harness.Eventually(t, "the standby has no "+text, func() bool { return filesWith(p.standby.Data, text) == nil })
		}
		p.awaitSameRecords("S")
		p.await(`"state":"synced"`)
	}
	erase("5")
	awaitErased(5)
	erase("1")
	awaitErased(1)

	// The list of the last erasures overflows, and the standby's last record is blank at the primary.
	p.standby.Kill()
	erase(fmt.Sprintf("3 $(seq 10 %d)", last))
	p.standby.Restart()
	awaitErased(3, 10, 50, last)
	p.run("trunkline sub S@earliest --exit", "card-2.", "card-4.", "card-9.")
}
