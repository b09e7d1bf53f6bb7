package integration

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// cutter passes one connection on to a server and cuts it when it has carried a number of bytes in one direction.
type cutter struct {
	listener net.Listener
	server   string
	toServer bool  // which direction is counted
	after    int64 // bytes
	cut      atomic.Bool
	wg       sync.WaitGroup
}

// cutAfter starts a cutter for s and returns its address. Only the first connection that carries enough is cut.
func cutAfter(t *testing.T, s *harness.Server, toServer bool, bytes int64) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &cutter{listener: l, server: s.Client, toServer: toServer, after: bytes}
	c.wg.Go(c.accept)
	t.Cleanup(func() { _ = l.Close(); c.wg.Wait() })
	return l.Addr().String()
}

func (c *cutter) accept() {
	for {
		client, err := c.listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", c.server)
		if err != nil {
			_ = client.Close()
			continue
		}
		c.wg.Go(func() { c.pass(server, client, c.toServer) })
		c.wg.Go(func() { c.pass(client, server, !c.toServer) })
	}
}

// pass copies until the end, or until enough was carried; then it closes both ends.
func (c *cutter) pass(to, from net.Conn, counted bool) {
	defer func() { _, _ = to.Close(), from.Close() }()
	if counted {
		if _, err := io.CopyN(to, from, c.after); err != nil || c.cut.CompareAndSwap(false, true) {
			return
		}
	}
	_, _ = io.Copy(to, from)
}

// The connection of pub --lines is cut halfway through the input. The command sends batches only if the topic exists,
// so the cases cover both a new and an existing topic.
func TestCutLinkLosesNoAcknowledgedRecord(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	lines := corpus(corpusLines / 4)
	file := append(bytes.Join(lines, []byte("\n")), '\n')
	for topic, args := range map[string][]string{"bypub": nil, "inbatches": nil, "ofleader": {"--acks", "1"}} {
		t.Run(topic, func(t *testing.T) {
			if topic != "bypub" {
				succeeds(t, s, nil, "topic", "create", topic)
			}
			got := trunkline(t, cutAfter(t, s, true, int64(len(file)/2)), bytes.NewReader(file), append([]string{"pub", topic, "--lines"}, args...)...)
			var acked, sent int
			if _, err := fmt.Sscanf(got.err[strings.LastIndex(got.err[:strings.Index(got.err, " records acknowledged")], "\n")+1:], "%d of %d",
				&acked, &sent); err != nil ||
				got.code != 0 || acked != len(lines) || sent != len(lines) {
				t.Fatalf("%+v: %v", got, err)
			}
			have := bytes.Split([]byte(succeeds(t, s, nil, "sub", topic+"/0@earliest", "--exit").out), []byte("\n"))
			next := 0 // of lines; what was sent again is there twice
			for _, line := range have {
				if next < len(lines) && bytes.Equal(line, lines[next]) {
					next++
				}
			}
			if next != len(lines) {
				t.Errorf("line %d is not there behind those before it", next+1)
			}
		})
	}
}

func TestReaderReportsLostConnection(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	file := append(bytes.Join(corpus(corpusLines/4), []byte("\n")), '\n')
	succeeds(t, s, bytes.NewReader(file), "pub", "cut", "--lines")
	for _, how := range []string{"sub cut@earliest --exit", "get cut -c 15000"} {
		got := trunkline(t, cutAfter(t, s, false, 500_000), nil, strings.Fields(how)...)
		if got.code != 1 || !strings.Contains(got.err, "server closed the connection") {
			t.Errorf("%s: exit code %d, it says %q", how, got.code, got.err)
		}
		if len(got.out) == 0 || len(got.out) >= len(file) || !bytes.HasPrefix(file, []byte(got.out)) {
			t.Errorf("%s: printed %d of %d bytes: %s", how, len(got.out), len(file), firstDifference([]byte(got.out), file))
		}
	}
	// Without an end to stop at, it goes on where it was.
	got := trunkline(t, cutAfter(t, s, false, 500_000), nil, "sub", "cut@earliest", "-c", strconv.Itoa(bytes.Count(file, []byte("\n"))))
	if got.code != 0 || !strings.Contains(got.err, "server closed the connection; connecting again") {
		t.Errorf("sub: exit code %d, it says %q", got.code, got.err)
	}
	if got.out != string(file) {
		t.Errorf("sub: printed %d of %d bytes: %s", len(got.out), len(file), firstDifference([]byte(got.out), file))
	}
}

// TestPublishedLinesWaitForAServerThatWasKilled has a publisher that waits for its next line when the server is killed.
func TestPublishedLinesWaitForAServerThatWasKilled(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	in, more, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = in.Close() }()
	if _, err := more.WriteString("one\ntwo\n"); err != nil {
		t.Fatal(err)
	}
	l := s.Dial()
	l.Ask("TOPIC CREATE waits")
	done := make(chan outcome, 1)
	go func() { done <- trunkline(t, s.Client, in, "pub", "waits", "--lines") }()
	harness.Eventually(t, "two lines have come", func() bool {
		l.Send("GET waits/0@latest\n")
		return l.Read() == "+OK waits/0@2"
	})
	killAll(t, s)
	if _, err := more.WriteString("three\n"); err != nil {
		t.Fatal(err)
	}
	_ = more.Close()
	s = harness.StartOn(t, s.Data, "--listen", s.Client)
	if got := <-done; got.code != 0 || !strings.Contains(got.err, "3 of 3 records acknowledged") {
		t.Errorf("%+v", got)
	}
	if got := succeeds(t, s, nil, "sub", "waits@earliest", "--exit"); !strings.HasPrefix(got.out, "one\ntwo\n") || !strings.HasSuffix(got.out, "three\n") {
		t.Errorf("%q", got.out)
	}
}

func TestInterruptEndsASubscription(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	succeeds(t, s, nil, "pub", "one", "here it is")
	cmd := exec.CommandContext(t.Context(), harness.Binary("trunkline"), "-s", s.Client, "sub", "one@earliest")
	cmd.Stdout = writer(func(b []byte) (int, error) { // the record has come: the subscription stands
		return len(b), cmd.Process.Signal(os.Interrupt)
	})
	var errs bytes.Buffer
	cmd.Stderr = &errs
	_ = cmd.Run()
	if code := cmd.ProcessState.ExitCode(); code != 130 || errs.String() != "next one/0@1\n" {
		t.Errorf("exit code %d, it says %q", code, errs.String())
	}
}

type writer func([]byte) (int, error)

func (w writer) Write(b []byte) (int, error) { return w(b) }
