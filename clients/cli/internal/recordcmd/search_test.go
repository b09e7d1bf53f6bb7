package recordcmd

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

func TestSearchReportsProgressAndWhereItWasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		sh := shell.New(shell.Streams{Stdout: &out, Stderr: &out, Env: func(string) string { return "" }})
		s, _ := newSearch(sh, []string{"n=0"})
		s.end = 100
		p := &printer{shell: sh, search: s, positions: newPositions()}
		for i := range trunkline.Offset(3) {
			if more, err := p.print(t.Context(), nil, &trunkline.Record{Topic: "t", Offset: i, Value: fmt.Appendf(nil, `{"n":%d}`, i)}); !more {
				t.Fatal(err)
			}
			<-time.After(logPause / 2)
		}
		_ = p.finish(context.Canceled, false)
		if want := "{\"n\":0}\nfound 1 of 2; at t/0@2 of 100\nfound 1 of 3\nnext t/0@3\n"; out.String() != want {
			t.Errorf("got\n%swant\n%s", &out, want)
		}
	})
}

func TestSearchCountsValuesThatAreAlmostJSON(t *testing.T) {
	var out strings.Builder
	sh := shell.New(shell.Streams{Stdout: &out, Stderr: &out, Env: func(string) string { return "" }})
	s, _ := newSearch(sh, []string{"name=anna"})
	p := &printer{shell: sh, search: s, positions: newPositions()}
	for _, value := range []string{`{"name":"anna","x":NaN}`, "anna", `{"name":"anna"}`} {
		if _, err := p.selects(t.Context(), &trunkline.Record{Topic: "t", Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
	}
	if s.summary() != "found 1 of 3; 1 could not be decoded" || !strings.Contains(out.String(), "the value of t/0@0 is not searched") {
		t.Errorf("%s%s", &out, s.summary())
	}
}

func TestNextLineKeepsAnOfflinePartitionWhoseOffsetIsUnknown(t *testing.T) {
	var out strings.Builder
	p := &printer{shell: shell.New(shell.Streams{Stdout: &out, Stderr: &out}), positions: newPositions()}
	from, _ := address.Parse([]byte("t@-1"))
	p.positions.printed(place{"t", 0}, 4)
	p.skipOffline(from, &trunkline.Partition{Partition: 1})
	_ = p.finish(nil, true)
	if want := "next t/0@5 t/1@-1\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

func TestSearchFailsIfItCannotReadTheStoredHeaders(t *testing.T) {
	server, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	c, err := trunkline.Dial(t.Context(), server.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var out strings.Builder
	sh := shell.New(shell.Streams{Stdout: &out, Stderr: &out, Env: func(string) string { return "" }})
	s, _ := newSearch(sh, []string{"@header.app:type=x"})
	p := &printer{shell: sh, search: s, positions: newPositions()}
	if more, err := p.print(t.Context(), c, &trunkline.Record{Topic: "deleted"}); more || err == nil {
		t.Errorf("the search continues after %q", &out)
	}
}

func TestSearchFailsAfterUndecodableRecordUnlessItMaySkip(t *testing.T) {
	for _, maySkip := range []bool{false, true} {
		var out strings.Builder
		sh := shell.New(shell.Streams{Stdout: &out, Stderr: &out, Env: func(string) string { return "" }})
		s, _ := newSearch(sh, []string{"name=anna"})
		s.maySkip = maySkip
		p := &printer{shell: sh, search: s, positions: newPositions()}
		if _, err := p.selects(t.Context(), &trunkline.Record{Topic: "t", Value: []byte("\x00\x00\x00\x00\x01\x08anna")}); err != nil {
			t.Fatal(err)
		}
		if err := p.finish(nil, true); (err == nil) != maySkip {
			t.Errorf("maySkip is %t: %v after %q", maySkip, err, &out)
		}
	}
}
