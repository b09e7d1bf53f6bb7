package harness

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// Step is a command as a person types it and its expected output, standard output and standard error together.
type Step struct {
	Line    int // line number in the text, from 1
	Command string
	Want    string // "…" matches anything
	Code    string // expected exit code; "" accepts any, and scripts expect "0"
}

// Steps parses a console session. A line that starts with "$ " is a command, and "> " continues it. The next lines are
// its output. A line like "[3]" is its exit code.
func Steps(t testing.TB, text string) []Step {
	t.Helper()
	var all []Step
	number := 0
	for row := range strings.Lines(text) {
		number++
		command, ok := strings.CutPrefix(row, "$ ")
		more, goesOn := strings.CutPrefix(row, "> ")
		switch {
		case ok:
			all = append(all, Step{Line: number, Command: strings.TrimSuffix(command, "\n")})
		case len(all) == 0:
			t.Fatalf("line %d, %q, is printed by no command", number, row)
		case goesOn && all[len(all)-1].Want == "":
			all[len(all)-1].Command += "\n" + strings.TrimSuffix(more, "\n")
		case codeLine.MatchString(row):
			all[len(all)-1].Code = codeLine.FindStringSubmatch(row)[1]
		default:
			all[len(all)-1].Want += row
		}
	}
	return all
}

var codeLine = regexp.MustCompile(`^\[(\d+)\]\n?$`)

// Matches compares output with a pattern in which … matches anything. Invalid UTF-8 counts as one ?.
func Matches(pattern, got string) bool {
	pattern, got = strings.ToValidUTF8(pattern, "?"), strings.ToValidUTF8(got, "?")
	parts := strings.Split(pattern, "…")
	for i, p := range parts {
		parts[i] = regexp.QuoteMeta(p)
	}
	return regexp.MustCompile("(?s)^" + strings.Join(parts, ".*") + "$").MatchString(got)
}

// Replacer adapts the text of a page to a test.
type Replacer interface{ Replace(text string) string }

// ports has the test's values for the matches of defaultPort.
type ports map[string]string

// defaultPort matches only whole numbers, because temporary directories and ports contain random digits.
var defaultPort = regexp.MustCompile(`\b(8765|8766|127\.0\.0\.1:9092)\b`)

func (p ports) Replace(text string) string {
	return defaultPort.ReplaceAllStringFunc(text, func(shown string) string { return cmp.Or(p[shown], shown) })
}

// Ports turns the default addresses of a page into those of s.
func (s *Server) Ports() Replacer {
	s.t.Helper()
	_, client, err := net.SplitHostPort(s.Client)
	if err != nil {
		s.t.Fatal(err)
	}
	_, web, err := net.SplitHostPort(s.HTTP)
	if err != nil {
		s.t.Fatal(err)
	}
	return ports{"8765": client, "8766": web, "127.0.0.1:9092": s.Kafka}
}

// Console is where commands are run: a directory of its own, with the binaries in the path and in bin.
type Console struct {
	Dir     string
	Timeout time.Duration // the time limit for each command
	env     []string
}

// NewConsole returns a console whose commands use the server at url by default.
func NewConsole(t testing.TB, url string) *Console {
	t.Helper()
	dir, bin := t.TempDir(), filepath.Dir(Binary("trunkline"))
	if err := os.Symlink(bin, filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	return &Console{Dir: dir, Timeout: 2 * Patience, env: append(os.Environ(), "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"), "TRUNKLINE_URL="+url,
		"XDG_CONFIG_HOME="+filepath.Join(dir, "config"),
		"GORACE=atexit_sleep_ms=0")} // binaries with the race detector otherwise wait a second before they end
}

// Set sets a variable of the environment.
func (c *Console) Set(name, value string) { c.env = append(c.env, name+"="+value) }

// Run runs a command in bash and returns its output and exit code.
func (c *Console) Run(t testing.TB, command string) (out string, code string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), c.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", command)
	cmd.Dir, cmd.Env = c.Dir, c.env
	b, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatalf("%s: %v", command, err)
	}
	return string(b), fmt.Sprint(cmd.ProcessState.ExitCode())
}

// curlCommand matches a command that runs curl.
var curlCommand = regexp.MustCompile(`(^|[\s(|;])curl `)

// Play runs steps in order and reports every difference from the expected output. If curl is neither installed nor
// required, Play omits the steps that run it.
func (c *Console) Play(t testing.TB, steps []Step, here Replacer) {
	t.Helper()
	_, noCurl := exec.LookPath("curl")
	for _, step := range steps {
		if noCurl != nil && !testenv.Required() && curlCommand.MatchString(step.Command) {
			t.Logf("line %d is omitted: curl is not installed", step.Line)
			continue
		}
		out, code := c.Run(t, here.Replace(step.Command))
		if want := here.Replace(step.Want); !Matches(want, out) || step.Code != "" && code != step.Code {
			t.Errorf("line %d of the example: $ %s\ngot, with exit code %s:\n%swant, with exit code %s:\n%s",
				step.Line, step.Command, code, out, cmp.Or(step.Code, "any"), want)
		}
	}
}
