package service

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Admin carries out administrative requests for a caller. It needs no connection.
type Admin struct{ *Caller }

// Each area of administration has a type for its handlers. A handler relies on the permission that admin_operations.go names
// for it, so requests reach it only through Admin.
type (
	topicAdmin       struct{ *Caller }
	bucketAdmin      struct{ *Caller } // key-value and object stores
	groupAdmin       struct{ *Caller }
	transactionAdmin struct{ *Caller }
	userAdmin        struct{ *Caller }
	clusterAdmin     struct{ *Caller } // brokers and their plugins
	bridgeAdmin      struct{ *Caller }
	mirrorAdmin      struct{ *Caller }
)

// Call is an administrative request with what its front end adds.
type Call struct {
	Request request.Admin
	// Text is the request in the client's protocol, without secrets, for the audit log. Empty: request.Words.
	Text string
	// Forwarder replaces Options.Forwarder for a client that has its own connections to other brokers.
	Forwarder Forwarder
	// IsForwarded is true if another broker has sent the request. It is not forwarded again.
	IsForwarded bool
}

// Administer is the entry for the administrative requests of all protocols. It routes a request about a group to the
// broker that runs the group. That broker authorises the request, carries it out, and audits a change.
//
// The answer has the type that the request declares, unless a Forwarder has returned it. admin_operations.go lists the requests.
func (a Admin) Administer(ctx context.Context, call Call) (any, *errcode.Error) {
	op := a.operationOf(call.Request)
	if call.Text == "" {
		words := request.Words(call.Request)
		if err := a.svc.CheckWords(words...); err != nil {
			return nil, err
		}
		call.Text = strings.Join(words, " ")
	}
	if op.route != nil {
		if remote := a.forward(ctx, call, op); remote != nil {
			return remote.Answer, remote.Err
		}
	}
	result, err := a.run(ctx, op)
	if op.isChange {
		a.audit(cmp.Or(call.Text, fmt.Sprintf("%T", call.Request)), err)
	}
	return result, err
}

// Administer calls Admin.Administer as the client's user.
func (c *Client) Administer(ctx context.Context, call Call) (any, *errcode.Error) {
	return Admin{&c.Caller}.Administer(ctx, call)
}

// Do calls Administer, and returns the answer with its type.
func Do[A any](ctx context.Context, c *Client, r request.Answered[A]) (A, *errcode.Error) {
	return DoAs(ctx, c, "", r)
}

// DoAs works like Do, and sets Call.Text.
func DoAs[A any](ctx context.Context, c *Client, text string, r request.Answered[A]) (A, *errcode.Error) {
	return typed[A](c.Administer(ctx, Call{Request: r, Text: text}))
}

// DoStep authorises a request and carries it out on this broker. It is for a step of a larger request, which is routed
// and audited as a whole.
func DoStep[A any](ctx context.Context, c *Client, r request.Answered[A]) (A, *errcode.Error) {
	a := Admin{&c.Caller}
	return typed[A](a.run(ctx, a.operationOf(r)))
}

func (a Admin) run(ctx context.Context, op operation) (any, *errcode.Error) {
	if op.needs != checkedByHandler {
		if err := a.Authorize(op.needs.action, op.needs.resource); err != nil {
			return nil, err
		}
	}
	return op.handle(ctx)
}

// typed converts an answer of this broker, or decodes that of another one.
func typed[A any](result any, fault *errcode.Error) (A, *errcode.Error) {
	value, isLocal := result.(A)
	if isLocal || fault != nil {
		return value, fault
	}
	text, _ := result.(json.RawMessage)
	if err := json.Unmarshal(text, &value); err != nil {
		return value, errcode.Wrap(errcode.NotSupported, err, "the answer of another broker cannot be read", "run the same version on all brokers")
	}
	return value, nil
}

// CheckWords refuses a request that could not be forwarded, so that all brokers give the same answer.
func (s *Service) CheckWords(words ...string) *errcode.Error {
	if err := request.CheckWords(words...); err != nil {
		return err
	}
	limit := s.opt.RequestBytesMax
	if limit > 0 && len(strings.Join(words, " ")) > limit {
		return errcode.New(errcode.LineTooLong, fmt.Sprintf("the names and values of the request have more than %d bytes", limit),
			"split the request, or raise limits.control_line")
	}
	return nil
}
