//go:build linux || darwin

package flowtest

import (
	"cmp"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func TestCheckAckNamesAndAuthorisesTheGroup(t *testing.T) {
	w := start(t)
	w.createTopic("shop.orders")
	groups := service.GroupStager{Caller: w.allowCaller("consume topic:shop.>", "consume group:>")}
	for token, want := range map[string]string{"billing": "shop.orders:billing", "shop%2E%2A:q": "shop.*:q", "a:b": "shop.orders:a%3Ab"} {
		d, err := groups.CheckAck([]byte("$JS.ACK.shop_orders."+token+".1.1.1.1.0"), []byte("+ACK"))
		if err != nil || d.Group != want {
			t.Errorf("%s: group %s, %v", token, d.Group, err)
		}
	}
	subject := []byte("$JS.ACK.shop_orders.billing.1.1.1.1.0")
	for _, payload := range []string{"-NAK", "+TERM", "+WPI", "+NXT", "done"} {
		_, err := groups.CheckAck(subject, []byte(payload))
		w.refuses(err, errcode.BadArgs)
	}
	_, err := groups.CheckAck(subject[:20], nil)
	w.refuses(err, errcode.BadArgs)
}

func TestStagingNeedsThePermissionsForGroupAndTopic(t *testing.T) {
	w := start(t)
	w.createTopic("orders")
	at := group.Position{Partition: group.Partition{Topic: "orders"}}
	var in service.InTransaction
	for _, only := range []string{"consume topic:orders", "consume group:>"} {
		c, _ := w.allow(only)
		groups := service.GroupStager{Caller: &c.Caller}
		_, err := groups.CheckAck([]byte("$JS.ACK.orders.billing.1.1.1.1.0"), nil)
		w.refuses(err, errcode.NotAllowed)
		w.refuses(groups.StageAcks(t.Context(), in, "orders:billing", nil), errcode.NotAllowed)
		w.refuses(groups.StagePositions(t.Context(), in, service.MemberCommit{Group: "g", Member: "a", Positions: []group.Position{at}}), errcode.NotAllowed)
		offsets := []service.Offset{{Position: at}}
		_, err = c.StageOffsets(t.Context(), in, service.OffsetCommit{Group: "g", Generation: -1, Offsets: offsets})
		w.refuses(cmp.Or(err, offsets[0].Err), errcode.NotAllowed)
	}
}
