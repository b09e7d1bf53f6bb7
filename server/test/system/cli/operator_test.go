package cli

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// logged counts the log's records with a message.
func logged(s *harness.Server, message string) int {
	return strings.Count(s.Stderr(), fmt.Sprintf("%q:%q", "msg", message))
}

func TestDoctorReportsGroupsThatAreOffline(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	for _, request := range []string{"TOPIC CREATE t", "GROUP CREATE g", "GROUP SEEK g t@earliest"} { // the last one is stored in __groups
		l.Ask(request)
	}
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	if err := os.RemoveAll(filepath.Join(s.Data, "logs", "__groups-0")); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	console := harness.NewConsole(t, s.Client)
	if out, code := console.Run(t, "trunkline doctor --http -"); code != "10" ||
		!strings.Contains(out, "fail  groups      list groups: STORAGE_UNAVAILABLE: ") {
		t.Errorf("%s [%s]", out, code)
	}
}

// The test reloads a valid configuration, an invalid configuration, and changes to options that require a restart.
func TestHUPAppliesAllChangesOrNone(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "t.yaml")
	write(t, file, "log: {level: info}\n")
	s := harness.Start(t, "-c", file)
	reload := func(text, message string) {
		t.Helper()
		before := logged(s, message)
		write(t, file, text)
		if err := syscall.Kill(s.PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, message, func() bool { return logged(s, message) > before })
	}
	l := s.Dial()
	if got := l.Ask("SEND made x"); got != "+OK made/0@0 disk" {
		t.Fatal(got)
	}
	const reloaded, refused = "configuration reloaded", "configuration not reloaded, because it has errors; nothing was changed"
	reload("topics: {auto_create: false}\nlimits: {subscriptions: 1}\nlog: {level: debug}\n", reloaded)
	for _, want := range []string{`"key":"topics.auto_create","old":"own","new":"false"`,
		`"key":"limits.subscriptions","old":"0","new":"1"`, `"key":"log.level","old":"info","new":"debug"`} {
		harness.Eventually(t, "the log has "+want, func() bool { return strings.Contains(s.Stderr(), want) })
	}
	if got := l.Ask("SEND other x"); !strings.HasPrefix(got, "-ERR UNKNOWN_TOPIC") {
		t.Errorf("a topic is made: %q", got)
	}
	if got := l.Ask("SUB a 1"); got != "+OK" {
		t.Error(got)
	}
	if got := l.Ask("SUB b 2"); !strings.HasPrefix(got, "-ERR LIMIT_EXCEEDED") {
		t.Errorf("a second subscription: %q", got)
	}
	_ = s.Dial().Conn().Close() // which is told to who wants to know everything
	harness.Eventually(t, "debug is logged", func() bool { return strings.Contains(s.Stderr(), `"level":"DEBUG"`) })

	reload("topics: {auto_create: true, auto_crate_max: 3}\nlog: {level: loud}\n", refused)
	for _, want := range []string{"t.yaml:1: unknown option topics.auto_crate_max; did you mean topics.auto_create_max?", "t.yaml:2: log.level "} {
		harness.Eventually(t, "the log has "+want, func() bool { return strings.Contains(s.Stderr(), want) })
	}
	if got := l.Ask("SEND other x"); !strings.HasPrefix(got, "-ERR UNKNOWN_TOPIC") {
		t.Errorf("half of a faulty file was taken over: %q", got)
	}

	reload("topics: {auto_create: true}\nlimits: {payload: 2MiB}\n", "configuration not reloaded, because these options need a restart; nothing was changed")
	if !strings.Contains(s.Stderr(), `"keys":"limits.payload"`) {
		t.Errorf("the log does not name the key:\n%s", s.Stderr())
	}
	if got := l.Ask("SEND other x"); !strings.HasPrefix(got, "-ERR UNKNOWN_TOPIC") {
		t.Errorf("half of a change was taken over: %q", got)
	}

	reload("topics: {auto_create: true}\n", reloaded)
	if got := l.Ask("SEND other x"); got != "+OK other/0@0 disk" {
		t.Error(got)
	}
}

// The server logs JSON because its standard error is not a terminal.
func TestLogsAreJSONWithStableKeys(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	lines := 0
	for line := range strings.Lines(s.Stderr()) {
		if strings.HasPrefix(line, "ready ") {
			continue
		}
		var record struct{ Time, Level, Msg string }
		if err := json.Unmarshal([]byte(line), &record); err != nil || record.Msg == "" || !slices.Contains([]string{"INFO", "WARN"}, record.Level) {
			t.Errorf("%q: %v", line, err)
		}
		if at, err := time.Parse("2006-01-02T15:04:05.000Z", record.Time); err != nil || time.Since(at).Abs() > time.Hour {
			t.Errorf("%q has the time %q", line, record.Time)
		}
		lines++
	}
	if lines < 3 {
		t.Errorf("%d lines:\n%s", lines, s.Stderr())
	}
}

// A second server on the same data directory gives the reason in its log and over HTTP. The test starts it again if it
// times out before the HTTP request arrives.
func TestSecondServerReportsWhyItWaits(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	harness.Eventually(t, "the second server is asked while it waits", func() bool { return askedWhileItWaits(t, s) })
}

func askedWhileItWaits(t *testing.T, s *harness.Server) bool {
	t.Helper()
	second := exec.CommandContext(t.Context(), harness.Binary("trunkline-server"), "--data", s.Data, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0")
	out, err := second.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = second.Process.Kill()
		_ = second.Wait()
	}()
	first, err := bufio.NewReader(out).ReadString('\n')
	var said struct{ Msg, Holder, HTTP string }
	if err != nil || json.Unmarshal([]byte(first), &said) != nil ||
		!strings.HasPrefix(said.Msg, "another server uses the data directory") || said.Holder != fmt.Sprintf("pid %d", s.PID()) {
		t.Fatalf("%v, it says %q", err, first)
	}
	for path, want := range map[string]string{
		"/livez":  "200 ok\n",
		"/readyz": fmt.Sprintf("503 waiting for the data directory %s: another server has it (pid %d)\n", s.Data, s.PID()),
	} {
		client := http.Client{Timeout: harness.Patience}
		answer, err := client.Get("http://" + said.HTTP + path)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return false // it has given up
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(answer.Body)
		_ = answer.Body.Close()
		if got := fmt.Sprintf("%d %s", answer.StatusCode, text); err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", path, got, err, want)
		}
	}
	if err := second.Process.Signal(syscall.SIGTERM); err != nil {
		return false
	}
	_ = second.Wait()
	return second.ProcessState.ExitCode() == 0 // it ended the wait
}

func TestSignalEndsTheWaitForAnAddress(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	harness.Eventually(t, "the signal arrives before the second server gives up", func() bool {
		second := exec.CommandContext(t.Context(), harness.Binary("trunkline-server"), "--data", s.Data, "--listen", s.Client, "--http", "-")
		out, err := second.StderrPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := second.Start(); err != nil {
			t.Fatal(err)
		}
		first, err := bufio.NewReader(out).ReadString('\n')
		if err != nil || !strings.Contains(first, fmt.Sprintf(`"holder":"pid %d"`, s.PID())) {
			t.Errorf("its first line is %q, %v; want the first server's process", first, err)
		}
		_ = second.Process.Signal(syscall.SIGTERM)
		return second.Wait() == nil
	})
}

// An operator who started the second server by mistake needs these log lines to find out why it is now serving.
func TestSecondServerReportsTakeover(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	second := exec.CommandContext(t.Context(), harness.Binary("trunkline-server"), "--data", s.Data, "--listen", "127.0.0.1:0", "--http", "-")
	out, err := second.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = second.Process.Signal(syscall.SIGTERM)
		_ = second.Wait()
	}()
	lines := bufio.NewScanner(out)
	for _, want := range []string{
		`"msg":"another server uses the data directory; this one will take over when that server exits"`,
		`"msg":"the other server has exited; this one uses the data directory now"`,
	} {
		if !lines.Scan() || !strings.Contains(lines.Text(), want) {
			t.Fatalf("it says %q, %v; want %s", lines.Text(), lines.Err(), want)
		}
		s.Term() // what it waits for; done twice, it does nothing
	}
}

// A load balancer that polls /readyz must send new clients to other servers.
func TestALameDuckIsNotReady(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "t.yaml")
	write(t, file, "limits: {lame_duck_grace: 1m, lame_duck_spread: 1m}\n")
	s := harness.Start(t, "-c", file)
	s.Dial() // it stays, and is waited for
	if err := syscall.Kill(s.PID(), syscall.SIGUSR2); err != nil {
		t.Fatal(err)
	}
	client := http.Client{Timeout: harness.Patience}
	harness.Eventually(t, "/readyz says so", func() bool {
		answer, err := client.Get("http://" + s.HTTP + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(answer.Body)
		_ = answer.Body.Close()
		return err == nil && answer.StatusCode == 503 && string(text) == "shutting down: clients are asked to reconnect elsewhere\n"
	})
	if code := s.Term(); code != 0 {
		t.Errorf("it ends with %d", code)
	}
}

// The server restarts with a pattern in subjects.live that matches an existing topic.
func TestPubSendsLiveMessagesWhenTopicNameBecomesLive(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "t.yaml")
	write(t, file, "log: {level: info}\n")
	s := harness.Start(t, "-c", file)
	s.Dial().Ask("SEND jobs.print stored")
	s.Kill()
	write(t, file, "subjects: {live: ['jobs.>']}\n")
	s.Restart()
	console := harness.NewConsole(t, s.Client)
	for _, tc := range []struct{ command, want string }{
		{"trunkline pub jobs.print live", "live\n"},
		{"printf 'a\\nb\\n' | trunkline pub jobs.print --lines 2>&1", "2 of 2 records acknowledged (live), "},
		{"trunkline topic info jobs.print --json", `"live":true}`},
	} {
		if out, code := console.Run(t, tc.command); code != "0" || !strings.Contains(out, tc.want) {
			t.Errorf("%s: exit code %s, %q, want %q", tc.command, code, out, tc.want)
		}
	}
}

// The test corrupts a record while the server is stopped, and then runs the command that the error message suggests.
func TestAdviceInErrorRepairsDamagedPartition(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	console := harness.NewConsole(t, s.Client)
	for _, value := range []string{"one", "two", "three"} {
		if out, code := console.Run(t, "trunkline pub t "+value); code != "0" {
			t.Fatal(out)
		}
	}
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	segment := filepath.Join(s.Data, "logs", "t-0", "00000000000000000000.log")
	log, err := os.ReadFile(segment)
	if err != nil {
		t.Fatal(err)
	}
	write(t, segment, strings.Replace(string(log), "two", "tow", 1))
	s.Restart()
	console = harness.NewConsole(t, s.Client) // at another port
	out, code := console.Run(t, "trunkline get t/0@0")
	_, command, _ := strings.Cut(out, "in the data directory, run `")
	command, _, ok := strings.Cut(command, "`")
	if code == "0" || !ok {
		t.Fatalf("%s [%s]", out, code)
	}
	if out, code := console.Run(t, "cd "+s.Data+" && "+command); code != "0" || !strings.Contains(out, "lost offsets 1 to 1: ") {
		t.Fatalf("$ %s\n%s [%s]", command, out, code)
	}
	harness.Eventually(t, "it is served again, without a restart", func() bool {
		_, code := console.Run(t, "trunkline pub t four")
		return code == "0"
	})
	const want = "0 one\n2 three\n3 four\n"
	if out, code := console.Run(t, `trunkline sub t@earliest --exit --format '%o %v\n' 2>/dev/null`); out != want || code != "0" {
		t.Errorf("%s [%s]", out, code)
	}
}
