// Package readme runs the examples on the pages for users: commands in a shell and Go programs, with the real binaries. The
// transcript package replays the sessions by hand.
//
// In a console block a line of "$ " is a command, and the lines behind it are what it prints, standard output and
// standard error together; "…" stands for anything. The server's default ports are replaced by those of the test's. A YAML
// block is a file, trunkline.yaml, for the commands behind it.
package readme

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const root = "../../.."

// quickExit is for programs built with the race detector, which otherwise wait a second before they end.
const quickExit = "GORACE=atexit_sleep_ms=0"

// block is a fenced piece of the page.
type block struct{ kind, text string }

var fence = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// toolsPage shows all ways to use a server.
const toolsPage = "clients/README.md"

// pages are the pages whose examples are run.
var pages = []string{"README.md", toolsPage, "conf/README.md", "conf/TOPICS.md", "clients/GROUPS.md", "clients/FROM-KAFKA.md", "clients/FROM-NATS.md"}

// blocks returns the blocks of a page in order.
func blocks(t *testing.T, page string) []block {
	t.Helper()
	var all []block
	for _, m := range fence.FindAllStringSubmatch(read(t, page), -1) {
		all = append(all, block{m[1], m[2]})
	}
	return all
}

func TestEveryBlockIsOfAKindThatIsRun(t *testing.T) {
	for _, page := range pages {
		count := map[string]int{}
		for _, b := range blocks(t, page) {
			count[b.kind]++
			if !slices.Contains([]string{"console", "nc", "go", "text", "yaml"}, b.kind) {
				t.Errorf("%s: a block of kind %q:\n%s", page, b.kind, b.text)
			}
		}
		wanted := map[string]int{"console": 1}
		switch page {
		case "README.md":
			wanted = map[string]int{"console": 2, "nc": 1}
		case toolsPage:
			wanted = map[string]int{"console": 1, "nc": 1, "go": 1}
		}
		for kind, n := range wanted {
			if count[kind] < n {
				t.Errorf("%s has %d blocks of kind %q, not %d", page, count[kind], kind, n)
			}
		}
	}
}

// serviceLine is a command that ends or starts the service: the test's server takes its place.
var serviceLine = regexp.MustCompile(`^systemctl (stop|start) trunkline$`)

// serverLine is a command that runs as long as the server does: what it starts is running.
var serverLine = regexp.MustCompile(`^(make run|bin/trunkline-server)\b`)

// clusterLine is in the blocks that need a cluster. TestReadmeKillsABrokerAndReadsEverything in package cluster runs them.
var clusterLine = regexp.MustCompile(`(?m)^\$ (bin/trunkline cluster up|kill )`)

func TestCommands(t *testing.T) {
	for _, page := range pages {
		t.Run(page, func(t *testing.T) { t.Parallel(); playPage(t, page) })
	}
}

// bridgePage has an example of a bridge.
const bridgePage = "clients/FROM-NATS.md"

// besideNATS starts the NATS server of the example, and returns the example's configuration.
func besideNATS(t *testing.T) string {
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
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	for _, b := range blocks(t, bridgePage) {
		if b.kind == "yaml" && strings.HasPrefix(b.text, "bridges:") {
			if err := os.WriteFile(file, []byte(strings.ReplaceAll(b.text, "nats://127.0.0.1:4222", nats.URL)), 0o600); err != nil {
				t.Fatal(err)
			}
			return file
		}
	}
	t.Fatalf("%s has no example of a bridge", bridgePage)
	return ""
}

// playPage runs what a page shows, on a server of its own.
func playPage(t *testing.T, page string) {
	home := t.TempDir() // in the place of /var/lib
	var args []string
	if page == bridgePage {
		args = []string{"-c", besideNATS(t)}
	}
	s := harness.StartOn(t, filepath.Join(home, "trunkline"), args...)
	if page == "conf/README.md" { // which shows a server in use
		for range 3 {
			if got := s.Dial().Ask("SEND orders hello"); !strings.HasPrefix(got, "+OK") {
				t.Fatal(got)
			}
		}
	}
	console, here := harness.NewConsole(t, s.Client), s.Ports()
	if page == bridgePage {
		harness.Eventually(t, "the bridge of the example runs", func() bool {
			out, _ := console.Run(t, "trunkline bridge ls")
			return strings.Count(out, "running") == 3 && strings.Contains(out, "running  1 ")
		})
	}
	started := false
	for _, b := range blocks(t, page) {
		if b.kind == "yaml" { // as the file that the next commands name
			if err := os.WriteFile(filepath.Join(console.Dir, "trunkline.yaml"), []byte(b.text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if b.kind != "console" || page == "README.md" && clusterLine.MatchString(b.text) {
			continue
		}
		for _, step := range harness.Steps(t, b.text) {
			if serverLine.MatchString(step.Command) && strings.Contains(step.Want, "ready client=") {
				started = true
				if want, got := here.Replace(step.Want), s.Stderr(); !harness.Matches(want, got) {
					t.Errorf("the server says\n%swant\n%s", got, want)
				}
				continue
			}
			if m := serviceLine.FindStringSubmatch(step.Command); m != nil {
				if m[1] == "start" {
					s.Restart()
					console.Set("TRUNKLINE_URL", s.Client)
					here = s.Ports()
				} else if code := s.Term(); code != 0 {
					t.Errorf("the server ended with %d:\n%s", code, s.Stderr())
				}
				continue
			}
			step.Command = strings.ReplaceAll(step.Command, "/var/lib", home)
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

func TestTheGoProgramRuns(t *testing.T) {
	all := blocks(t, toolsPage)
	at := slices.IndexFunc(all, func(b block) bool { return b.kind == "go" })
	if at < 0 || at+1 >= len(all) || all[at+1].kind != "text" {
		t.Fatal("the page has no Go program with what it prints behind it")
	}
	if all[at].text != exampleAsProgram(t) {
		t.Error("it is not the example in clients/go/example_test.go")
	}
	s := harness.Start(t)
	cmd := exec.CommandContext(t.Context(), build(t, all[at].text))
	cmd.Env = append(os.Environ(), "TRUNKLINE_URL="+s.Client, quickExit)
	out, err := cmd.CombinedOutput()
	if err != nil || string(out) != all[at+1].text {
		t.Errorf("%v\n%swant\n%s", err, out, all[at+1].text)
	}
}

// TestOtherGoCodeIsFromAnExample compares the page's pieces of programs with the examples, which run as tests of their
// package.
func TestOtherGoCodeIsFromAnExample(t *testing.T) {
	examples := strings.ReplaceAll(read(t, "clients/go/examples_test.go"), "\n\t", "\n")
	for _, b := range blocks(t, toolsPage) {
		if b.kind == "go" && !strings.HasPrefix(b.text, "package ") && !strings.Contains(examples, b.text) {
			t.Errorf("it is not in clients/go/examples_test.go:\n%s", b.text)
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

// TestMakeHasWhatThePageNames asks make what it would do, without doing it.
func TestMakeHasWhatThePageNames(t *testing.T) {
	named := map[string]bool{}
	for _, m := range regexp.MustCompile("make ([a-z]+)`|\\$ make ([a-z]+)").FindAllStringSubmatch(read(t, "README.md"), -1) {
		named[m[1]+m[2]] = true
	}
	for target, wants := range map[string][]string{
		"build": {"go build", "-o bin/trunkline-server ./server", "-o bin/trunkline ./clients/cli"},
		"run":   {"-o bin/trunkline-server ./server", "exec bin/trunkline-server"},
		"test":  {"TRUNKLINE_TEST_REQUIRE=1", "go test -race -count=1 -timeout 30m ./..."},
	} {
		if !named[target] {
			t.Errorf("make %s is not on the page", target)
		}
		delete(named, target)
		recipe := dry(t, target)
		for _, want := range wants {
			if !strings.Contains(recipe, want) {
				t.Errorf("make %s does not do %q:\n%s", target, want, recipe)
			}
		}
	}
	for target := range named {
		dry(t, target)
	}
}

// dry returns the recipe of a target.
func dry(t *testing.T, target string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "make", "-n", target)
	cmd.Dir = root
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("make -n %s: %v\n%s", target, err, out)
	}
	return string(out)
}

// TestTheVerbsOnThePageAreOffered asks the server about each.
func TestTheVerbsOnThePageAreOffered(t *testing.T) {
	list := regexp.MustCompile("(?m)^The verbs are `([^`]+)`").FindStringSubmatch(read(t, toolsPage))
	if list == nil {
		t.Fatal("the page lists no verbs")
	}
	l := harness.Start(t).Dial()
	for _, verb := range strings.Fields(list[1]) {
		verb, subs, _ := strings.Cut(verb, "|")
		if subs != "" { // of the verb before
			continue
		}
		if got := l.Ask("HELP " + verb); !strings.HasPrefix(got, "DATA ") {
			t.Errorf("%s: %s", verb, got)
			continue
		}
		for l.Read() != "" {
		}
	}
}

func TestPathsOnThePagesExist(t *testing.T) {
	found := 0
	var text strings.Builder
	for _, name := range pages {
		text.WriteString(fence.ReplaceAllString(read(t, name), ""))
	}
	page := text.String()
	for _, m := range regexp.MustCompile("`((?:conf|server|plugins|protocol|clients)/[A-Za-z0-9_./-]*|LICENSE)`").FindAllStringSubmatch(page, -1) {
		found++
		if _, err := os.Stat(filepath.Join(root, m[1])); err != nil {
			t.Error(err)
		}
	}
	if found == 0 {
		t.Error("no paths found: the search is wrong")
	}
}
