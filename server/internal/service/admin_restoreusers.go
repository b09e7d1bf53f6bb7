package service

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// callApplyUsers returns when the stored users apply at the asked broker.
var callApplyUsers = call.New[call.NoArgs, call.NoResult](call.Service, "apply_users")

func (s *Service) refreshUsers(ctx context.Context, _ call.NoArgs) (call.NoResult, error) {
	err := s.opt.Broker.Users().Refresh(ctx)
	s.applyUsers()
	return nil, err
}

// restoreEndTime limits the completion of one topic after the session has ended.
const restoreEndTime = time.Minute

// restoreUsers adds the users of a backup. It then serves the topics of the request, once the users protect them at every
// broker. It is one request, because the first user ends a session without a login.
func (a backupAdmin) restoreUsers(ctx context.Context, r *request.Restore) (result backup.RestoreUsers, fault *errcode.Error) {
	var plan backup.RestorePlan
	if fault := r.Decode(&plan); fault != nil {
		return result, fault
	}
	sets := make([]setting.Topic, len(plan.Topics))
	for i := range sets { // first, while the client has its permissions
		sets[i], fault = a.restoredSettings(&plan.Topics[i])
		if fault != nil {
			return result, fault
		}
	}
	result, fault = a.addUsers(ctx, r, plan.Users)
	if fault != nil || len(sets) == 0 {
		return result, fault
	}
	ctx = context.WithoutCancel(ctx)
	if _, unanswered := broker.Survey(ctx, a.broker.Peers(), callApplyUsers, call.NoArgs{}); len(unanswered) > 0 {
		return result, errcode.New(errcode.MetadataUnavailable, fmt.Sprintf("the users are restored, but the brokers %v have not confirmed them", unanswered),
			"run the restore again as an administrator")
	}
	for i, set := range sets {
		t := &plan.Topics[i]
		short, cancel := context.WithTimeout(ctx, restoreEndTime)
		end, fault := a.stepTopic(short, "END", t, set)
		cancel()
		a.audit("RESTORE END "+t.Name, fault)
		if fault != nil {
			return result, errcode.New(fault.Code, fmt.Sprintf("complete topic %s: %s", t.Name, fault.What), fault.Hint)
		}
		result.Warnings = append(result.Warnings, end.Notes...)
	}
	return result, nil
}
