package service

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Doctor returns what trunkline doctor finds for the client's user. It takes more than 3 s while a group is behind.
func (m Monitor) Doctor(ctx context.Context) []answer.Finding {
	var report doctor.Report
	report.Examine(ctx, doctorSource{Admin(m)}, nil)
	all := report.Findings()
	a, _ := m.Activity(ctx) // the check of the cluster reports brokers that are down
	for _, b := range a.Brokers {
		if b.Damaged > 0 && int(b.ID) != m.svc.opt.BrokerID { // the command would connect to that broker
			all = append(all, answer.Finding{Check: "cluster", State: answer.FindingFail, Fix: "trunkline doctor names the records",
				What: fmt.Sprintf("broker %d has damage that could not be repaired; replicas: %d", b.ID, b.Damaged)})
		}
	}
	return all
}

func (a clusterAdmin) checkSchemas(ctx context.Context, _ request.CheckSchemas) (answer.SchemaRegistry, *errcode.Error) {
	check := a.svc.opt.CheckSchemas
	if check == nil {
		return answer.SchemaRegistry{}, nil
	}
	result := answer.SchemaRegistry{Configured: true}
	if err := check(ctx); err != nil {
		result.Error = err.Error()
	}
	return result, nil
}

// TierSum adds up tiered partitions as doctor does.
type TierSum = doctor.TierSum

// doctorSource carries out the requests of the checks with the permissions of a caller.
type doctorSource struct{ admin Admin }

func (s doctorSource) Ask(ctx context.Context, r request.Admin) (any, error) {
	result, err := s.admin.Administer(ctx, Call{Request: r})
	if err != nil {
		return nil, errcode.New(err.Code, err.What, err.Hint) // without the cause, which clients must not see
	}
	return result, nil
}
