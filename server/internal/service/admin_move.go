package service

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// move shows or changes the moves of replicas.
func (a clusterAdmin) move(ctx context.Context, r request.Move) (answer.ReplicaMoves, *errcode.Error) {
	if a.svc.opt.Balancer != nil {
		moves, err := a.svc.opt.Balancer.Do(ctx, r)
		return moves, metadataError(err)
	}
	if r.Action == request.ListMoves {
		return answer.ReplicaMoves{Balance: "off", Moves: []answer.ReplicaMove{}, Stuck: []answer.Obstacle{}}, nil
	}
	return answer.ReplicaMoves{}, errcode.New(errcode.NotSupported,
		"this server has no cluster, so there is no other broker to move replicas to", "see docs/guides/cluster.md")
}

// restartCheck says whether a broker may stop now. request.AnyBroker stands for this one.
func (a clusterAdmin) restartCheck(ctx context.Context, r request.RestartCheck) (answer.RestartCheck, *errcode.Error) {
	self := int32(a.svc.opt.BrokerID)
	if r.Broker == request.AnyBroker {
		r.Broker = self
	}
	if a.svc.opt.Balancer != nil {
		check, err := a.svc.opt.Balancer.RestartCheck(ctx, r, a.May(Alter, Cluster()))
		return check, metadataError(err)
	}
	if r.Broker != self {
		return answer.RestartCheck{}, errcode.New(errcode.BadArgs, fmt.Sprintf("there is no broker %d", r.Broker),
			fmt.Sprintf("this server is broker %d, and has no cluster", self))
	}
	check := answer.RestartCheck{Broker: self, Safe: r.AllowOffline, Lasting: !r.AllowOffline, Partitions: []answer.Obstacle{}}
	if !check.Safe {
		check.Reason = "this server has no cluster, so its topics are offline while it is stopped"
	}
	return check, nil
}
