package streams

import (
	"net/http"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Change runs a request that changes a stream or a consumer, and audits it with JetStream's error code.
func Change(client *service.Client, subject string, run func() (any, *Fault)) (any, *Fault) {
	result, fault := run()
	switch {
	case fault == nil:
		client.Audit(subject, "")
	case fault.Code != http.StatusForbidden: // Authorize has recorded that
		client.Audit(subject, errcode.Code(strconv.Itoa(fault.ErrCode)))
	}
	return result, fault
}
