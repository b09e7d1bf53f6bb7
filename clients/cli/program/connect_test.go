package program

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/internal/testenv"
)

func TestConnectTimesOutAfterFiveSeconds(t *testing.T) {
	t.Parallel()
	address := testenv.ReserveAddress(t)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		got := runWith(t, t.Context(), nil, "topic", "ls", "-s", address)
		if took := time.Since(start); got.code != 3 || took < 4*time.Second || took > 8*time.Second || !strings.Contains(got.err, "connection refused") {
			t.Errorf("after %v: %+v", took, got)
		}
	})
}

func TestConnectRejectsPeerThatIsNotAServer(t *testing.T) {
	got := runWith(t, t.Context(), nil, "topic", "ls", "-s", scripted.Start(t, "< HTTP/1.1 400 Bad Request"))
	if got.code != 3 || got.out != "" {
		t.Errorf("%+v", got)
	}
}

func TestURLFromTheEnvironment(t *testing.T) {
	address := scripted.Start(t, named+"> TOPIC LIST\n"+data(`{"topics":[]}`))
	var out bytes.Buffer
	env := func(name string) string { return map[string]string{"TRUNKLINE_URL": address + "\r"}[name] } // as from a file of Windows
	if code := run(t.Context(), []string{"topic", "ls"}, shell.Streams{Stdout: &out, Stderr: io.Discard, Env: env}); code != 0 ||
		out.String() != "TOPIC  PARTITIONS  RECORDS  SIZE\n" {
		t.Errorf("%d, %q", code, out.String())
	}
}

func TestServerFlagRefusesTopicSettings(t *testing.T) {
	var errs bytes.Buffer
	code := run(t.Context(), []string{"topic", "create", "t", "-s", "storage=memory"},
		shell.Streams{Stdout: io.Discard, Stderr: &errs, Env: func(string) string { return "" }})
	if code != 2 || !strings.Contains(errs.String(), "--set storage=memory") {
		t.Errorf("%d, %q", code, errs.String())
	}
}
