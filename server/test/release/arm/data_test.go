//go:build linux && amd64

package arm

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// inBothDirections runs a test with the directories of the programs that write the data and of those that open it.
func inBothDirections(t *testing.T, test func(t *testing.T, writer, reader string)) {
	amd64, arm64 := filepath.Dir(harness.Binary("trunkline")), os.Getenv(programsEnv)
	t.Run("amd64 to arm64", func(t *testing.T) { test(t, amd64, arm64) })
	t.Run("arm64 to amd64", func(t *testing.T) { test(t, arm64, amd64) })
}

// start starts the server of a directory of programs on existing or new data.
func start(t *testing.T, programs, data string) *harness.Server {
	t.Helper()
	server := harness.Prepare(t, data)
	server.Program = filepath.Join(programs, "trunkline-server")
	server.Restart()
	t.Cleanup(server.Kill)
	return server
}

// play runs a console session with the client of a directory of programs.
func play(t *testing.T, programs string, server *harness.Server, login, session string) {
	t.Helper()
	console := harness.NewConsole(t, login+server.Client)
	console.Set("PATH", programs+":"+os.Getenv("PATH"))
	console.Play(t, harness.Steps(t, session), server.Ports())
}

const writeFeatures = `$ printf 'two coffees\none tea\na cake\n' | trunkline pub orders --lines
trunkline: created the topic orders
3 of 3 records acknowledged (disk), …
$ trunkline sub orders --group billing --count 2
two coffees
one tea
$ trunkline topic create prices --set cleanup=compact
created prices, partitions: 1
$ printf 'tea:3.10\nmilk:1.20\ntea:3.30\n' | trunkline pub prices --lines --key-delimiter :
3 of 3 records acknowledged (disk), …
$ trunkline topic compact prices
compacted prices from … to …
$ trunkline request '$JS.API.STREAM.CREATE.KV_config' '{"name":"KV_config","subjects":["$KV.config.>"],"max_msgs_per_subject":2}'
{…"created"…}
$ for colour in red green blue; do trunkline bucket put config colour $colour; done
…stored colour, revision 3
$ printf 'debit\ncredit\n' | trunkline pub ledger --lines --atomic
2 records committed, …
trunkline: created the topic ledger
$ echo a-password | trunkline user add root --admin --password-file /dev/stdin
added user root
…
`

const readFeatures = `$ trunkline get orders
two coffees
one tea
a cake
next orders/0@3
$ trunkline sub orders --group billing --exit
a cake
$ trunkline get prices
1.20
3.30
next prices/0@3
$ trunkline bucket history config colour
OPERATION  REVISION  TIME …
put        2         …  green
put        3         …  blue
$ trunkline sub ledger@earliest --count 2
debit
credit
…
$ trunkline pub orders 'a scone'
orders/0@3 disk
$ trunkline user whoami
root (administrator)
`

func TestOtherArchitectureOpensDataOfEachFeature(t *testing.T) {
	inBothDirections(t, func(t *testing.T, writer, reader string) {
		server := start(t, writer, t.TempDir())
		play(t, writer, server, "", writeFeatures)
		if code := server.Term(); code != 0 {
			t.Fatalf("the server exited with %d:\n%s", code, server.Stderr())
		}
		server = start(t, reader, server.Data)
		play(t, reader, server, "nats://root:a-password@", readFeatures)
		if got := server.Dial().Ask("AUTH root another-password"); !strings.HasPrefix(got, "-ERR") {
			t.Errorf("a wrong password gets %q", got)
		}
	})
}

// The test takes the last record out of its segment, as a power loss can, so that only the journal has it.
func TestOtherArchitectureRestoresRecordFromJournal(t *testing.T) {
	inBothDirections(t, func(t *testing.T, writer, reader string) {
		server := start(t, writer, t.TempDir())
		var written []string
		send := func() {
			written = append(written, fmt.Sprint("order ", len(written)))
			scenario.Ask(t, server, "SEND orders "+written[len(written)-1], "+OK")
		}
		harness.Eventually(t, "the journal has a record", func() bool {
			send()
			journal, _ := os.ReadFile(filepath.Join(server.Data, "logs", "journal")) // it appears after some writes
			return strings.Contains(string(journal), written[len(written)-1])
		})
		segments := scenario.SegmentsOf(testcluster.BrokerOf(t, server), "orders")
		if len(segments) != 1 {
			t.Fatalf("got the segments %q, want one", segments)
		}
		before, err := os.ReadFile(segments[0])
		if err != nil || !strings.Contains(string(before), written[len(written)-1]) {
			t.Fatalf("the segment lacks the last record: %v", err)
		}
		send()
		server.Kill()
		scenario.Must(t, os.WriteFile(segments[0], before, 0o600))

		if got := scenario.Read(t, start(t, reader, server.Data), "orders/0", len(written)+1); !slices.Equal(got, written) {
			t.Errorf("read %q, want %q", got, written)
		}
	})
}

func TestOtherArchitectureOpensMetadataOfKilledVoter(t *testing.T) {
	inBothDirections(t, func(t *testing.T, writer, reader string) {
		cluster := testcluster.Start(t, testcluster.Options{
			Brokers: 1, Quorum: true, Direct: true, Session: 8 * time.Second,
			Prepare: func(b *testcluster.Broker) { b.Server.Program = filepath.Join(writer, "trunkline-server") },
		})
		voter := cluster.Brokers[0]
		cluster.CreateTopic("orders", "replicas=1 duplicate.window=7m")
		scenario.Ask(t, voter, "SEND orders tea", "+OK orders/0@0")
		voter.Kill()

		voter.Server.Program = filepath.Join(reader, "trunkline-server")
		voter.Start()
		scenario.AwaitAnswer(t, voter, "TOPIC INFO orders", `"duplicate.window":"7m`)
		scenario.AwaitAnswer(t, voter, "GET orders/0@0", "MSG orders/0@0")
		cluster.CreateTopic("bills", "replicas=1")
	})
}
