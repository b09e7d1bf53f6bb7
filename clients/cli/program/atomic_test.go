package program

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
)

// answerByVerb starts a server with fixed answers. A script could not have the random id of a transaction.
func answerByVerb(t *testing.T, answers map[string]string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	greeting, _, _ := strings.Cut(strings.TrimSpace(hello), "\n")
	answers["CONNECT"] = "+OK"
	serve := func(conn net.Conn) {
		defer conn.Close()
		fmt.Fprint(conn, strings.TrimPrefix(greeting, "< "), "\r\n")
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			if verb, _, _ := strings.Cut(lines.Text(), " "); answers[verb] != "" {
				fmt.Fprint(conn, answers[verb], "\r\n")
			}
		}
	}
	var tasks sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		tasks.Wait()
	})
	tasks.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() { serve(conn) })
		}
	})
	return listener.Addr().String()
}

func TestAtomicReportsTheOutcomeThatItHasLookedUp(t *testing.T) {
	for result, want := range map[string]outcome{
		"committed": {code: 0, out: `{"outcome":"committed","records":1,"bytes":1}` + "\n"},
		"aborted":   {code: 1, err: "no line is stored"},
		"unknown":   {code: 6, err: `"outcome":"unknown","transaction":"_TXN.`},
	} {
		info := fmt.Sprintf(`{"outcome":%q}`, result)
		server := answerByVerb(t, map[string]string{
			"BEGIN": "+OK 7", "PUB": "+OK t/0@-1 staged", "COMMIT": "-ERR STORAGE_UNKNOWN 'late'", "TXN": fmt.Sprintf("DATA %d\r\n%s", len(info), info),
		})
		got := runWith(t, t.Context(), strings.NewReader("x"), "pub", "t", "--lines", "--atomic", "--json", "-s", server)
		if got.code != want.code || got.out != want.out || !strings.Contains(got.err, want.err) {
			t.Errorf("%s: %+v", result, got)
		}
	}
}
