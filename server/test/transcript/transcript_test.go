// Package transcript replays recorded sessions against a real server, and against the fake one that the Go client has for
// tests: those in testdata, and every one in protocol/SPEC.md and on the pages for users; whole, one byte at a time,
// and with CRLF. It also holds protocol/SPEC.md against the tables that the
// server is made of.
//
// In a session "> " is a line that the client sends, "< " one that the server answers, and "= closed" says that the server
// ends the connection. "2> ", "2< " and "2= closed" are those of a second client, and so on up to 9. An empty line and one
// that begins with # say nothing. In an answer … stands for anything.
//
// In both, \r, \n, \t, \\ and \xNN are bytes, and \{300*x} is x 300 times; a "> " line that ends in a single \ is sent
// without its line end. What a client does not read of its greeting is read for it. A session is over when a PING has
// been answered with nothing before it.
package transcript

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const root = "../../.."

// spec returns the pages of the protocol as one text. Their sessions are all named after SPEC.md.
func spec(t *testing.T) (text string) {
	t.Helper()
	pages, _ := filepath.Glob(root + "/protocol/*.md") // the pattern is valid
	for _, page := range pages {
		text += read(t, page) + "\n"
	}
	return text
}

var (
	// fence finds the sessions of a Markdown page, heading its headings, which name them.
	fence   = regexp.MustCompile("(?ms)^```nc\n(.*?)^```$")
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
)

// tour is the page whose blocks are one session.
const tour = "docs/guides/netcat.md"

// sessions are all there are, by name.
func sessions(t *testing.T) map[string]string {
	t.Helper()
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no sessions in testdata: %v", err)
	}
	all := map[string]string{}
	for _, path := range files {
		all[filepath.Base(path)] = read(t, path)
	}
	pages := map[string]string{"SPEC.md": spec(t)}
	for _, page := range manual.Pages(os.DirFS(root)) {
		pages[page] = manual.Read(t, filepath.Join(root, page))
	}
	for page, text := range pages {
		for _, m := range fence.FindAllStringSubmatchIndex(text, -1) {
			name := filepath.Base(page)
			if page != tour {
				name += "/" + under(text[:m[0]])
			}
			all[name] += text[m[2]:m[3]]
		}
	}
	if len(all) == len(files) {
		t.Error("the pages hold no session")
	}
	return all
}

// ways are how each session is replayed.
func ways() map[string]player {
	return map[string]player{
		"whole":        {step: 1 << 20, end: "\n"},
		"byte by byte": {step: 1, end: "\n"},
		"crlf":         {step: 1 << 20, end: "\r\n"},
	}
}

// needsProcesses matches a session that shows the processes of plugins, or uses a store that package sim lacks.
var needsProcesses = regexp.MustCompile(`(?mi)^\d?> (PLUGIN|.*storage=archive)`)

func TestRecordedSessions(t *testing.T) {
	for name, text := range sessions(t) {
		for how, p := range ways() {
			t.Run(name+"/"+how, func(t *testing.T) {
				if needsProcesses.MatchString(text) {
					replay(t, p, text, harness.Start(t))
					return
				}
				sim.Run(t, func(t *testing.T) {
					replay(t, p, text, sim.Start(t, testcluster.Options{Alone: true}).Brokers[0])
				})
			})
		}
	}
}

func replay(t *testing.T, p player, text string, server harness.Endpoint) {
	t.Helper()
	p.dial = server.Connect
	if _, simulated := server.(*testcluster.Broker); simulated {
		text = strings.ReplaceAll(text, `"host":"127.0.0.1"`, `"host":"127.77.…"`)
	}
	if err := p.play(text); err != nil {
		t.Error(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// under names a session by the last heading before it and how many sessions stand between the two.
func under(before string) string {
	at := heading.FindAllStringSubmatchIndex(before, -1)
	if len(at) == 0 {
		return ""
	}
	last := at[len(at)-1]
	name := before[last[2]:last[3]] + " " + string(rune('a'+len(fence.FindAllString(before[last[1]:], -1))))
	return strings.NewReplacer("/", " ", "`", "").Replace(name)
}
