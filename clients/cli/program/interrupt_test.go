package program

import (
	"bytes"
	"context"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestInterruptEndsACommand(t *testing.T) {
	t.Run("sub", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var errs bytes.Buffer
		out := writerFunc(func(b []byte) (int, error) { cancel(); return len(b), nil }) // the record was flushed at once
		args := []string{"sub", "one", "-s", scripted.Start(t, named+stands("one"), named+follow("one")+"< +OK\n"+delivered("one/0@0", "a"))}
		code := run(ctx, args, shell.Streams{Stdout: out, Stderr: &errs, Env: func(string) string { return "" }})
		if code != 130 || errs.String() != "next one/0@1 one/1@4\n" {
			t.Errorf("%d, %q", code, errs.String())
		}
	})
	t.Run("pub --lines from a pipe that stays open", func(t *testing.T) {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		defer w.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		if _, err := w.WriteString("a\nb"); err != nil {
			t.Fatal(err)
		}
		at := interruptBetween(t, named+oneTopic+noTopic+"> PUB one 1\n> a\n< +OK one/0@0 disk\n"+noTopic, cancel, "> PING\n< PONG")
		got := runWith(t, ctx, r, "pub", "one", "--lines", "-s", at)
		if got.code != 130 || !strings.HasPrefix(got.err, "1 of 1 records acknowledged (disk)") {
			t.Errorf("%+v", got)
		}
	})
	t.Run("connecting", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if got := runWith(t, ctx, nil, "topic", "ls", "-s", "127.0.0.1:1"); got.code != 130 {
			t.Errorf("%+v", got)
		}
	})
}

// interruptBetween plays two scripts on one connection, and calls interrupt between them. It returns the server's address.
func interruptBetween(t *testing.T, before string, interrupt func(), after string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
	serving.Go(func() {
		conn, err := listener.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		err = scripted.Play(conn, before+"cut") // Play leaves the connection open
		interrupt()
		if err == nil {
			err = scripted.Play(conn, after)
		}
		if err != nil {
			t.Error(err)
		}
	})
	return listener.Addr().String()
}
