// Package readme runs the examples in README.md and docs with the real programs, and checks the pages against the code.
//
// In a console block a line of "$ " is a command, and the lines after it are what it prints, standard output and
// standard error together; "…" stands for anything. The server's default ports are replaced by those of the test's. A block
// with a name after its kind is a file for the commands after it, and a YAML block without a name is trunkline.yaml.
package readme

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const root = "../../../.."

// quickExit is for programs built with the race detector, which otherwise wait a second before they end.
const quickExit = "GORACE=atexit_sleep_ms=0"

var fence = regexp.MustCompile("(?ms)^```(\\w*) ?(\\S*)\n(.*?)^```$")

func read(t *testing.T, name string) string {
	t.Helper()
	return manual.Read(t, filepath.Join(root, name))
}

// pages are the pages whose examples are run.
var pages = manual.Pages(os.DirFS(root))

// goPage has the Go programs.
const goPage = "docs/guides/go.md"

// blocks returns the blocks of a page in order.
func blocks(t *testing.T, page string) []manual.Block {
	t.Helper()
	all := manual.Blocks(t, filepath.Join(root, page))
	for i, b := range all {
		if b.Kind == "yaml" && b.File == "" {
			all[i].File = "trunkline.yaml"
		}
	}
	return all
}

func TestEveryCodeBlockHasATestedKind(t *testing.T) {
	count := map[string]int{}
	for _, page := range pages {
		for _, b := range blocks(t, page) {
			count[b.Kind]++
			switch {
			case b.Kind == "console", b.File != "":
			case b.Kind == "nc": // package transcript replays it
			case b.Kind == "mermaid": // a diagram
			case b.Kind == "go" && page == goPage:
			default:
				t.Errorf("%s: no test runs this block of kind %q:\n%s", page, b.Kind, b.Text)
			}
		}
	}
	for _, kind := range []string{"console", "nc", "go", "python"} {
		if count[kind] == 0 {
			t.Errorf("no page has a block of kind %q", kind)
		}
	}
}

// serviceLine is a command that ends or starts the service: the test's server takes its place.
var serviceLine = regexp.MustCompile(`^systemctl (stop|start|restart) trunkline$`)

// reloadLine makes the server read its configuration file again.
const reloadLine = "systemctl reload trunkline"

// reload gives the server the page's configuration file, and waits until it is applied.
func reload(t *testing.T, s *harness.Server, console *harness.Console, home string) {
	t.Helper()
	const done = "configuration reloaded"
	before := strings.Count(s.Stderr(), done)
	if out, code := console.Run(t, fmt.Sprintf("cp trunkline.yaml '%s' && kill -HUP %d", home, s.PID())); code != "0" {
		t.Fatal(out)
	}
	harness.Eventually(t, "the configuration is reloaded", func() bool { return strings.Count(s.Stderr(), done) > before })
}

// exportLine sets a variable for the later commands.
var exportLine = regexp.MustCompile(`^export (TRUNKLINE_CONTEXT)=(\w+)$`)

// serverLine is a command that runs as long as the server does: what it starts is running.
var serverLine = regexp.MustCompile(`^(make run|bin/trunkline-server)\b`)

// tierLine starts a server with a bucket and a new data directory.
var tierLine = regexp.MustCompile(`^(TRUNKLINE_TIER_URL=\S+) (bin/trunkline-server) --data \w+$`)

// clusterLine is in the blocks that need a cluster. Package system/cluster runs them.
var clusterLine = regexp.MustCompile(`(?m)^\$ (bin/trunkline cluster (up|drain)|kill )`)

// downloadLine is a command that needs a package registry.
var downloadLine = regexp.MustCompile(`(?m)^\$ (go get|\S*pip install)`)

// usesKafka reports whether a block needs the port for Kafka's clients.
func usesKafka(b manual.Block) bool {
	return b.Kind == "console" && (strings.Contains(b.Text, "kcat -b ") || strings.Contains(b.Text, ".py 127.0.0.1:9092"))
}

// lacksKcat reports whether a block is left out because kcat or nc is not installed. Later blocks must not depend
// on such a block.
func lacksKcat(b manual.Block) bool {
	_, noKcat := exec.LookPath("kcat")
	_, noNC := exec.LookPath("nc")
	return usesKafka(b) && (noKcat != nil || noNC != nil) && !testenv.Required()
}

// runElsewhere names the packages that run the pages which need a cluster or further tools.
var runElsewhere = map[string]string{
	"docs/guides/cluster.md":    "system/cluster",
	"docs/guides/failover.md":   "system/cluster",
	"docs/guides/plugins.md":    "system/cluster",
	"docs/guides/erase.md":      "system/standby",
	"docs/guides/containers.md": "deploy/inside",
	"docs/guides/kubernetes.md": "release/kubernetes",
	"docs/guides/sso.md":        "release/login",
	"docs/guides/java.md":       "release/guides",
	"docs/guides/javascript.md": "release/guides",
	"docs/guides/testing.md":    "system/fixtures and release/guides",
}

func TestDocumentedCommandsRun(t *testing.T) {
	t.Parallel()
	for _, page := range pages {
		text := read(t, page)
		if !strings.Contains(text, "\n```console\n") || runElsewhere[page] != "" {
			continue
		}
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			if strings.Contains(text, "$ python3 ") {
				if err := exec.CommandContext(t.Context(), "python3", "-c", "import ensurepip").Run(); err != nil {
					harness.Missing(t, "python3 with venv is not installed: %v", err)
				}
			}
			if _, err := exec.LookPath("openssl"); err != nil && strings.Contains(text, "$ openssl ") {
				harness.Missing(t, "openssl is not installed: %v", err)
			}
			if _, err := exec.LookPath("nc"); err != nil && strings.Contains(text, "/consume.sh ") {
				harness.Missing(t, "nc is not installed: %v", err)
			}
			playPage(t, page)
		})
	}
}

// shownNATS is the address of the NATS server on the pages.
const shownNATS = "nats://127.0.0.1:4222"

// besideNATS starts the NATS server for the example of a bridge, and returns its URL and the path of the example's
// configuration.
func besideNATS(t *testing.T, config string) (url, file string) {
	t.Helper()
	nats := natsd.Start(t)
	js, err := jetstream.New(nats.Connect())
	if err != nil {
		t.Fatal(err)
	}
	for name, subject := range map[string]string{"ORDERS": "orders.*", "INVOICES": "invoices.*"} {
		if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{subject}}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := js.Publish(t.Context(), "orders.eu", []byte("three teas")); err != nil {
		t.Fatal(err)
	}
	file = filepath.Join(t.TempDir(), "trunkline.yaml")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(config, shownNATS, nats.URL)), 0o600); err != nil {
		t.Fatal(err)
	}
	return nats.URL, file
}

// prepare starts the server that a page assumes, with its data below home, and returns a console for it.
func prepare(t *testing.T, page, home string) (*harness.Server, *harness.Console) {
	t.Helper()
	all := blocks(t, page)
	var args []string
	var natsURL, config string
	bridge := slices.IndexFunc(all, func(b manual.Block) bool { return strings.HasPrefix(b.Text, "bridges:") })
	if bridge >= 0 {
		natsURL, config = besideNATS(t, all[bridge].Text)
		args = []string{"-c", config}
	}
	if strings.Contains(read(t, page), "$ "+reloadLine) {
		config = filepath.Join(home, "trunkline.yaml")
		if err := os.WriteFile(config, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		args = []string{"-c", config}
	}
	if slices.ContainsFunc(all, usesKafka) {
		args = append(args, "--kafka", harness.FreeAddress(t))
	}
	s := harness.StartOn(t, filepath.Join(home, "trunkline"), args...)
	console := newConsole(t, s.Client)
	if strings.Contains(read(t, page), "$ go get ") {
		for _, variable := range manual.PrivateModule(t, root) {
			name, value, _ := strings.Cut(variable, "=")
			console.Set(name, value)
		}
	}
	if strings.Contains(read(t, page), "$ clients/") {
		if out, code := console.Run(t, `ln -s "$TRUNKLINE/clients" .`); code != "0" {
			t.Fatal(out)
		}
	}
	if bridge >= 0 {
		console.Set("NATS", natsURL)
		harness.Eventually(t, "the bridge of the example runs", func() bool {
			out, _ := console.Run(t, "trunkline bridge ls")
			hasImported := !strings.Contains(out, "ORDERS") || strings.Contains(out, "running  1 ")
			return hasImported && strings.Count(out, "running") == strings.Count(all[bridge].Text, "- {")
		})
	}
	if strings.Contains(read(t, page), "$ systemctl stop") { // the page backs up a server that is in use
		for range 3 {
			if got := s.Dial().Ask("SEND orders hello"); !strings.HasPrefix(got, "+OK") {
				t.Fatal(got)
			}
		}
	}
	return s, console
}

// newConsole returns a console in which $TRUNKLINE is the repository, and go and pip have the user's configuration.
func newConsole(t *testing.T, url string) *harness.Console {
	t.Helper()
	console := harness.NewConsole(t, url)
	repository, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	console.Set("TRUNKLINE", repository)
	if config, err := os.UserConfigDir(); err == nil {
		console.Set("GOENV", cmp.Or(os.Getenv("GOENV"), filepath.Join(config, "go", "env")))
		console.Set("PIP_CONFIG_FILE", cmp.Or(os.Getenv("PIP_CONFIG_FILE"), filepath.Join(config, "pip", "pip.conf")))
	}
	return console
}

// playPage runs what a page shows, on a server of its own.
func playPage(t *testing.T, page string) {
	home := t.TempDir() // in the place of /var/lib
	s, console := prepare(t, page, home)
	here, started := s.Ports(), false
	registry := httptest.NewServer(registrytest.New())
	defer registry.Close()
	for _, b := range blocks(t, page) {
		b.Text = strings.ReplaceAll(b.Text, "http://127.0.0.1:8081", registry.URL)
		if b.File != "" {
			if err := os.WriteFile(filepath.Join(console.Dir, b.File), []byte(strings.ReplaceAll(b.Text, "/etc/trunkline", console.Dir)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if b.Kind != "console" || lacksKcat(b) || page == "docs/guides/moves.md" && clusterLine.MatchString(b.Text) {
			continue
		}
		for _, step := range harness.Steps(t, b.Text) {
			if m := tierLine.FindStringSubmatch(step.Command); m != nil {
				s.Term()
				s = harness.StartIn(t, []string{strings.ReplaceAll(m[1], "$PWD", console.Dir)})
				console.Set("TRUNKLINE_URL", s.Client)
				here = s.Ports()
				step.Command = m[2]
			}
			if serverLine.MatchString(step.Command) && strings.Contains(step.Want, "ready client=") {
				started = true
				if want, got := here.Replace(step.Want), s.Stderr(); !harness.Matches(want, got) {
					t.Errorf("the server says\n%swant\n%s", got, want)
				}
				continue
			}
			step.Command = strings.Replace(step.Command, "chown trunkline ", fmt.Sprintf("chown %d ", os.Getuid()), 1) // the account of this server
			if m := serviceLine.FindStringSubmatch(step.Command); m != nil {
				if m[1] != "start" && s.Term() != 0 {
					t.Errorf("the server has not ended well:\n%s", s.Stderr())
				}
				if m[1] == "restart" { // it follows a change of the configuration
					s.Flags = []string{"-c", filepath.Join(console.Dir, "trunkline.yaml")}
				}
				if m[1] != "stop" {
					s.Restart()
					console.Set("TRUNKLINE_URL", s.Client)
					here = s.Ports()
				}
				continue
			}
			if step.Command == reloadLine {
				reload(t, s, console, home)
				continue
			}
			if m := exportLine.FindStringSubmatch(step.Command); m != nil {
				console.Set("TRUNKLINE_URL", "") // a reader has not set it
				console.Set(m[1], m[2])
				continue
			}
			if downloadLine.MatchString("$ " + step.Command) { // its output depends on caches
				step.Want, step.Code = "…", "0"
			}
			step.Command = strings.NewReplacer("/var/lib", home, shownNATS, `"$NATS"`,
				"go run github.com/", `go -C "$TRUNKLINE" run github.com/`).Replace(step.Command)
			console.Play(t, []harness.Step{step}, here)
		}
	}
	if page == "README.md" && !started {
		t.Error("the page does not say how to start")
	}
}

// exampleAsProgram turns the example of the Go client's documentation into the program that the page shows.
func exampleAsProgram(t *testing.T) string {
	t.Helper()
	return strings.NewReplacer("package trunkline_test\n", "package main\n", "func Example() {\n", "func main() {\n").
		Replace(read(t, "clients/go/example_test.go"))
}

// TestTheGoProgramRuns builds the program inside the repository, which needs no download.
func TestTheGoProgramRuns(t *testing.T) {
	t.Parallel()
	all := blocks(t, goPage)
	at := slices.IndexFunc(all, func(b manual.Block) bool { return b.File == "main.go" })
	if at < 0 || at+1 >= len(all) || !strings.Contains(all[at+1].Text, "$ go run .\n") {
		t.Fatal("the page has no Go program with its output after it")
	}
	_, want, _ := strings.Cut(all[at+1].Text, "$ go run .\n")
	if all[at].Text != exampleAsProgram(t) {
		t.Error("it is not the example in clients/go/example_test.go")
	}
	s := harness.Start(t)
	cmd := exec.CommandContext(t.Context(), build(t, all[at].Text))
	cmd.Env = append(os.Environ(), "TRUNKLINE_URL="+s.Client, quickExit)
	out, err := cmd.CombinedOutput()
	if err != nil || string(out) != want {
		t.Errorf("%v\n%swant\n%s", err, out, want)
	}
}

func TestTheProgramWithTransactionsIsTheExample(t *testing.T) {
	asProgram := strings.NewReplacer("package trunkline_test\n", "package main\n", "func ExampleClient_Transact() {\n", "func main() {\n")
	if !strings.Contains(read(t, "docs/guides/transactions.md"), asProgram.Replace(read(t, "clients/go/transact_example_test.go"))) {
		t.Error("it differs from clients/go/transact_example_test.go")
	}
}

// Each Go snippet on the page must appear in an example, because the examples run as tests of their package.
func TestOtherGoCodeIsFromAnExample(t *testing.T) {
	examples := strings.ReplaceAll(read(t, "clients/go/examples_test.go"), "\n\t", "\n")
	for _, b := range blocks(t, goPage) {
		if b.Kind == "go" && !strings.HasPrefix(b.Text, "package ") && !strings.Contains(examples, b.Text) {
			t.Errorf("it is not in clients/go/examples_test.go:\n%s", b.Text)
		}
	}
}

// build compiles a program as if it lay in the module, and returns the binary's path.
func build(t *testing.T, program string) string {
	t.Helper()
	dir := t.TempDir()
	source, list, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "program")
	home, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {filepath.Join(home, "clients", "shown", "main.go"): source}})
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{source: []byte(program), list: overlay} {
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", "build", "-overlay", list, "-o", binary, "./clients/shown")
	cmd.Dir = home
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}
