package backup

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestRunWithRulesHasTheFormatOfThePreviousRelease(t *testing.T) {
	from, to, dir := pair(t)
	const asRoot = "export TRUNKLINE_USER=root TRUNKLINE_PASSWORD=hush; "
	_, err := from.Command(patient(t), "USER ADD root admin=true password=hush", nil)
	must(t, err)
	backUp := " && trunkline backup " + dir + " && cat " + dir
	from.run(asRoot+"trunkline user add ann --token && trunkline acl add ann consume 'topic:>'"+backUp+"/runs/000001.json", 0, `{"format":5`)
	from.run(asRoot+"trunkline acl add ann consume 'topic:pay>' --deny"+backUp+"/runs/000002.json", 0, `{"format":5`, `"users":[{"name":"ann"`)
	to.run("trunkline restore "+dir, 0)
	to.run(asRoot+"trunkline acl ls ann", 0, "topic:pay>")
}

// withLevel passes one connection to a server, and replaces the level that the server reports for a restore with one digit.
func withLevel(t *testing.T, server, level string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	out, err := net.Dial("tcp", server)
	must(t, err)
	var tasks sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		_ = out.Close()
		tasks.Wait()
	})
	tasks.Go(func() {
		in, err := listener.Accept()
		if err != nil {
			return
		}
		defer in.Close()
		tasks.Go(func() { _, _ = io.Copy(out, in) })
		lines := bufio.NewReader(out)
		for line, err := lines.ReadString('\n'); err == nil; line, err = lines.ReadString('\n') {
			_, _ = io.WriteString(in, strings.ReplaceAll(line, `"level":11`, `"level": `+level))
		}
	})
	return listener.Addr().String()
}

func TestEarlierServerGetsNoStreamWithManySubjects(t *testing.T) {
	t.Parallel()
	source, other := harness.Start(t), harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, other.Client), t.TempDir()
	subjects := `"s.0"`
	for i := range 100 {
		subjects += fmt.Sprintf(`,"s.%d"`, i+1)
	}
	api(t, dialNATS(source), "STREAM.CREATE.S", `{"name":"S","subjects":[`+subjects+"]}")
	from.run("trunkline topic create plain && trunkline backup "+dir+" && cat "+dir+"/runs/000001.json", 0, `{"format":6`)
	restore := "trunkline restore " + dir + " --server "
	to.run(restore+withLevel(t, other.Client, "9"), 1, "too old for topic S")
	to.run(restore+withLevel(t, other.Client, "8")+" --topic plain", 1, "too old for this program")
	to.run(restore+withLevel(t, other.Client, "9")+" --topic plain", 0, "Restored 1 topic")
}
