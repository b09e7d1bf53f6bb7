package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Python is the interpreter for which Debian's packages install their modules.
const Python = "/usr/bin/python3"

// RequirePython calls Missing unless an interpreter has grpcio and protobuf.
func RequirePython(t testing.TB, interpreter string) {
	t.Helper()
	if out, err := exec.Command(interpreter, "-c", "import grpc, google.protobuf").CombinedOutput(); err != nil {
		Missing(t, "%s with grpcio and protobuf is not installed; make test-tools python-tools installs it: %v\n%s", interpreter, err, out)
	}
}

// partitionBody matches the author's function. The first group is its head with the docstring.
var partitionBody = regexp.MustCompile(`(?s)(\ndef partition\(.*?""".*?"""\n).*?\n\n\n`)

// PythonPartitioner returns the path of a partitioner from trunkline plugin new --lang python, which runs with Python.
// The file is alone in a directory that a server accepts as plugins.dir.
//
// Unless body is empty, it replaces the body of partition(key, partitions, topic, config). Write it without
// indentation, such as "return len(key) % partitions".
func PythonPartitioner(t testing.TB, name, body string) string {
	t.Helper()
	RequirePython(t, Python)
	dir := filepath.Join(t.TempDir(), "plugins")
	cmd := exec.Command(Binary("trunkline"), "plugin", "new", "partitioner", name, "--lang", "python", "--dir", dir)
	cmd.Env = append(os.Environ(), "PATH="+dir, "GORACE=atexit_sleep_ms=0") // without another python3, the command chooses Python
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	path := filepath.Join(dir, "trunkline-plugin-partitioner-"+name)
	if body == "" {
		return path
	}
	text, err := os.ReadFile(path)
	at := partitionBody.FindSubmatchIndex(text)
	if at == nil {
		t.Fatalf("%s has no function partition: %v", path, err)
	}
	changed := string(text[:at[3]]) + "    " + strings.ReplaceAll(body, "\n", "\n    ") + "\n\n\n" + string(text[at[1]:])
	if err := os.WriteFile(path, []byte(changed), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}
