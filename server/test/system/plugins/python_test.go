package plugins

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// pythonConsole returns a console in which $FILE is a new Python partitioner with the name mine.
func pythonConsole(t *testing.T, body string) *harness.Console {
	t.Helper()
	file := harness.PythonPartitioner(t, "mine", body)
	console := harness.NewConsole(t, harness.FreeAddress(t))
	console.Set("FILE", file)
	return console
}

func play(t *testing.T, console *harness.Console, session string) {
	t.Helper()
	console.Play(t, harness.Steps(t, session), strings.NewReplacer())
}

// TestPluginGuideWorksAsWritten runs the same conformance suite with Debian's Python modules.
func TestPythonPartitionerPassesWithModulesOfPyPI(t *testing.T) {
	t.Parallel()
	python, err := filepath.Abs(root + "/bin/tools/python/bin/python3")
	if err != nil {
		t.Fatal(err)
	}
	harness.RequirePython(t, python)
	play(t, pythonConsole(t, ""), `$ sed -i '1s,.*,#!`+python+`,' $FILE && trunkline plugin test $FILE
…
partitioner/mine: all 15 cases passed
`)
}

func TestPythonPartitionerExplainsWhyItDoesNotStart(t *testing.T) {
	t.Parallel()
	play(t, pythonConsole(t, ""), `$ $FILE
this is a Trunkline plugin, run by trunkline-server; try trunkline plugin test
[1]
$ trunkline plugin test $FILE --config '{"seperator":"/"}'
FAIL …plugin configuration: unknown key seperator; the keys are: separator…
$ trunkline plugin test $FILE --config '{"separator":1}'
FAIL …plugin configuration: separator must be of type str…
$ trunkline plugin test $FILE --config '{"separator":""}'
FAIL …plugin configuration: separator is empty…
$ trunkline plugin test $FILE --config '[]'
FAIL …plugin configuration: it is not a JSON object…
$ mkdir -m 755 plugins; touch $(dirname $FILE)/beside.py; sed -i 's/^import zlib/import beside, zlib/' $FILE; trunkline plugin install $FILE --dir plugins
…No module named 'beside'…; a plugin is one file, and the files beside it are not installed; nothing was installed
[1]
$ sed -i '1s/$/ -S/' $FILE; trunkline plugin test $FILE
FAIL …/usr/bin/python3 needs grpcio and protobuf (No module named 'grpc'); install them with pip, or run apt install python3-grpcio python3-protobuf…
`)
}

func TestPythonPartitionerRefusesOnlyTheKeysThatFail(t *testing.T) {
	t.Parallel()
	file := harness.PythonPartitioner(t, "mine", `if key == b"raise":
    return {}[7]
if key == b"exit":
    sys.exit("enough")
if key == b"log":
    print("printed")
    log.warning("logged %s %s", topic, config.separator)
return {b"log": 3, b"bool": True, b"high": partitions, b"low": -1, b"none": None}.get(key, 0)`)
	plugins := newShelf(t)
	plugins.put("partitioner", "mine", file, `{separator: "/"}`)
	s := plugins.serve()
	s.Dial().Ask("PLUGIN RELOAD partitioner/mine") // waits for the start of Python, which a creation does only briefly
	play(t, harness.NewConsole(t, s.Client), `$ trunkline topic create t --partitions 4 --set partitioner=mine
created t, partitions: 4
$ trunkline pub t x --key raise
…partition() for the key b…raise… raised KeyError in line …: 7…
$ trunkline pub t x --key exit
…raised SystemExit in line …: enough…
$ trunkline pub t x --key high
…returned 4, not an int in range(4)…
$ trunkline pub t x --key low
…returned -1, not an int in range(4)…
$ trunkline pub t x --key none
…returned None, not an int in range(4)…
$ trunkline pub t x --key log && trunkline pub t x --key bool
t/3@0 disk
t/1@0 disk
`)
	harness.Eventually(t, "the server logs the plugin's lines with their levels", func() bool {
		return harness.Matches("…printed…WARN…logged t /…", s.Stderr())
	})
}

// The parent is a shell, because a server makes the kernel kill its plugins, which would hide whether the plugin exits
// by itself.
func TestPythonPartitionerEndsWithItsParent(t *testing.T) {
	t.Parallel()
	file := harness.PythonPartitioner(t, "mine", "")
	sockets, err := os.MkdirTemp("", "%41") // short, and with what gRPC would decode
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(sockets) }()
	parent := exec.CommandContext(t.Context(), "sh", "-c", `"$0" & exec >&-; wait`, file)
	parent.Env = []string{"TRUNKLINE_PLUGIN=trunkline-plugin-1", "PLUGIN_UNIX_SOCKET_DIR=" + sockets}
	out, err := parent.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := parent.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	_ = parent.Process.Kill()
	_ = parent.Wait()
	socket := strings.TrimSuffix(strings.TrimPrefix(line, "1|1|unix|"), "|grpc|\n")
	pid, _ := strconv.Atoi(strings.TrimPrefix(socket, sockets+"/plugin"))
	if _, missing := os.Stat(socket); pid == 0 || missing != nil {
		t.Fatalf("the handshake is %q: %v, %v", line, err, missing)
	}
	harness.Eventually(t, fmt.Sprintf("process %d has ended", pid), func() bool { return !harness.Alive(pid) })
}
