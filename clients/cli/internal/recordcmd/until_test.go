package recordcmd

import (
	"bytes"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// The time given by --until may pass while the command still connects.
func TestUntilPrintsRecordsWhenTimePassesBeforeSubscribing(t *testing.T) {
	server, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = server.Close() }()
	c, err := trunkline.Dial(t.Context(), server.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := c.PublishSync(t.Context(), "orders", &trunkline.Message{Value: []byte("first"), Timestamp: time.Now().Add(-time.Hour)}); err != nil {
		t.Fatal(err)
	}
	var out, errs bytes.Buffer
	p := &printer{
		shell: shell.New(shell.Streams{Stdout: &out, Stderr: &errs}), positions: newPositions(),
		end: &address.Position{Kind: address.Time, N: time.Now().UnixMilli()},
	}
	from, err := checkAddresses([]string{"orders@earliest"}, shell.CheckStored)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.finish(p.followToTheEnd(t.Context(), c, from), true); err != nil || out.String() != "first\n" {
		t.Errorf("got %q, %v", out.String(), err)
	}
}
