package text

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// The connection stores the address of each chain, so overlong addresses would let a client fill the server's memory.
func TestNextInChainIgnoresInvalidAddresses(t *testing.T) {
	var c conn
	for _, address := range []string{"t/0", strings.Repeat("t", chainBytesMax) + "/0"} {
		if _, err := c.nextInChain([]byte(address), 1); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(c.pub.chains); n != 1 {
		t.Errorf("%d chains are remembered", n)
	}
}

// An unbroken chain without requests in flight is equivalent to a new chain, so it can be dropped. Broken chains must
// be kept.
func TestNextInChainDropsUnbrokenChainsAtTheLimit(t *testing.T) {
	c := conn{box: outbox.New(outbox.Options{Limit: 1 << 20}), lifetime: lifetime{stop: make(chan struct{})}}
	begin := func(i int) (handle.Link, *errcode.Error) { return c.nextInChain(fmt.Appendf(nil, "t/%d", i), 1) }
	for i := range chainsMax + 1 {
		l, err := begin(i)
		if err != nil {
			t.Fatal(err)
		}
		if i < 10 {
			l.Break()
		}
	}
	if n := len(c.pub.chains); n != 11 {
		t.Errorf("%d are remembered, want those that are broken and the newest", n)
	}
	if l, err := begin(3); err != nil || l.Holds() {
		t.Errorf("a broken chain goes on (%v)", err)
	}
	for i := range chainsMax {
		if l, err := begin(i); err == nil {
			l.Break()
		}
	}
	if _, err := begin(2 * chainsMax); err == nil || err.Code != errcode.LimitExceeded {
		t.Errorf("beside %d broken ones: %v", len(c.pub.chains), err)
	}
}
