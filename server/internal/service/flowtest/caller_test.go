//go:build linux || darwin

package flowtest

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func TestAdminAuthorisesWithoutAClient(t *testing.T) {
	w := start(t)
	w.createTopic("orders")
	admin := service.Admin{Caller: w.allowCaller("describe topic:orders")}
	_, err := admin.Administer(t.Context(), service.Call{Request: request.DeleteTopic{Name: "orders"}})
	w.refuses(err, errcode.NotAllowed)
	_, err = admin.Administer(t.Context(), service.Call{Request: request.TopicInfo{Name: "orders"}})
	w.must(err)
	_, err = service.Monitor(admin).Status()
	w.refuses(err, errcode.NotAllowed)
}

func TestStagedChecksPermissionsAndSizeWithoutAClient(t *testing.T) {
	w := start(t)
	w.createTopic("orders")
	caller := w.allowCaller("consume topic:orders", "consume group:orders:billing")
	var holder service.Holder
	begin := func(id string) (*service.Staged, *errcode.Error) {
		return holder.Begin(t.Context(), caller, request.Begin{ID: id, Timeout: patience}, 200)
	}
	_, err := begin("payments")
	w.refuses(err, errcode.NotAllowed)

	staged, err := begin("")
	w.must(err)
	w.refuses(staged.AddAck([]byte("$JS.ACK.orders.shipping.1.1.1.1.0"), nil), errcode.NotAllowed)

	staged, err = begin("")
	w.must(err)
	w.must(staged.AddAck([]byte("$JS.ACK.orders.billing.1.1.1.1.0"), nil))
	w.refuses(staged.AddAck([]byte("$JS.ACK.orders.billing.1.2.2.1.0"), nil), errcode.TooLarge)
}
