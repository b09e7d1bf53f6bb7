//go:build linux || darwin

package flowtest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// The tests of all requests are in server/test/permissions.

func TestAuthorizationDoesNotRunPerRecord(t *testing.T) {
	w := start(t)
	w.createTopic("orders")
	w.createTopic("sensors", "subjects=sensor.*")
	c, alice := w.allow("produce topic:orders", "produce topic:sensor.*", "produce topic:live.a", "produce topic:replies.*",
		"consume topic:orders", "consume topic:live.a")
	in, err := w.trySubscribe(c, ">")
	w.must(err)
	for i := range 20 {
		w.must(w.tryPublish(c, "orders", "a").Err)
		in.expect("a")
		w.must(w.tryPublish(c, fmt.Sprint("sensor.", i), "b").Err)
		route, err := c.Resolve([]byte("live.a"))
		w.must(err)
		route.Broadcast(&live.Message{Subject: []byte("live.a"), Payload: []byte("c")})
		in.expect("c")
		w.must(c.AuthorizeReply(fmt.Append(nil, "replies.", i)))
		alice.Rules = nil // without SetAccess, so only a further check would notice it
	}
}

func TestResolvingAllocatesNothingPerRecord(t *testing.T) {
	w := startAlone(t)
	w.createTopic("orders")
	c, _ := w.allow("produce topic:orders", "produce topic:replies.*", "consume topic:orders", "consume group:orders:c")
	topic, inbox, reply, ack := []byte("orders"), []byte("_INBOX.a.1"), []byte("replies.1"), []byte("$JS.ACK.orders.c.1.1.1.1.0")
	allocations := testing.AllocsPerRun(1000, func() {
		_, toTopic := c.Resolve(topic)
		_, toInbox := c.Resolve(inbox)
		_, toAPI := c.ResolveAPI(ack)
		for _, err := range [...]*errcode.Error{toTopic, toInbox, toAPI, c.AuthorizeReply(inbox), c.AuthorizeReply(reply), c.AuthorizeAck(ack)} {
			if err != nil {
				t.Fatal(err)
			}
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func TestRecordsArriveOnceWhilePermissionIsToggled(t *testing.T) {
	w := start(t)
	w.createTopic("shop.orders")
	c, _ := w.allow("consume topic:shop.>")
	in, err := w.trySubscribe(c, "shop.*@earliest")
	w.must(err)
	const records = 100
	var changes sync.WaitGroup
	changes.Go(func() {
		for range records {
			w.allow("consume topic:shop.other")
			w.allow("consume topic:shop.>")
		}
	})
	for i := range records {
		w.publish("shop.orders", fmt.Sprint(i))
	}
	changes.Wait()
	for i := 0; i < records; {
		if e := in.next(); e.text == fmt.Sprint(i) {
			i++
		} else if e.text != string(errcode.NotAllowed) {
			t.Fatalf("got %s, want %d", e.text, i)
		}
	}
}

func TestReplyCannotNameADeniedKeyWithSlashes(t *testing.T) {
	w := start(t)
	c, alice := w.allow("produce topic:>", "produce topic:$KV.b.*.secret")
	alice.Rules[1].Deny = true
	w.svc.SetAccess(access.NewSet(alice), access.Change{Everybody: true})
	w.must(c.AuthorizeReply([]byte("$KV.b.a/0.open#")))
	if c.AuthorizeReply([]byte("$KV.b.a/0.secret#")) == nil {
		t.Error("the reply subject is allowed")
	}
}
