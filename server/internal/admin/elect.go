package admin

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// Election is the result of an unclean election.
type Election struct {
	Topic      string        `json:"topic"`
	Partition  partition.ID  `json:"partition"`
	DryRun     bool          `json:"dry_run"`
	Leader     int32         `json:"leader"`
	Epoch      record.Epoch  `json:"epoch"`
	LogEnd     record.Offset `json:"log_end"`      // records from here on are lost
	Lost       int64         `json:"lost_records"` // lower bound of the acknowledged ones among them
	GivenUp    []int32       `json:"given_up"`     // brokers that were in sync
	CertainEnd record.Offset `json:"certain_end"`  // from here on, other records may have been acknowledged
}

// Elect carries out CLUSTER ELECT args.
func (s *Service) Elect(ctx context.Context, args []string) (Election, *errcode.Error) {
	r, fault := address.ParseElection(args)
	if fault != nil {
		return Election{}, fault
	}
	t := s.Broker.Lookup([]byte(r.Topic))
	if r.Topic == broker.GroupsTopic {
		t = s.Broker.LookupGroups()
	}
	switch {
	case t == nil:
		return Election{}, s.unknownTopic([]byte(r.Topic))
	case int32(r.Partition) >= t.Meta.Partitions:
		_, fault := t.Partition(r.Partition)
		return Election{}, fault
	}
	if a, _ := t.Assignment(int(r.Partition)); t.Set.Replicas <= 1 && !a.IsInDoubt() {
		return Election{}, r.SingleReplica()
	}
	e, err := s.Broker.ElectUnclean(ctx, r.Topic, r.Partition, r.DryRun)
	if err != nil {
		return Election{}, errcode.From(err, errcode.MetadataUnavailable)
	}
	return Election{
		Topic: r.Topic, Partition: r.Partition, DryRun: r.DryRun, Leader: e.Leader, Epoch: e.Epoch,
		LogEnd: e.End, CertainEnd: e.Certain, Lost: int64(max(e.Committed-e.End, 0)), GivenUp: append([]int32{}, e.Lost...),
	}, nil
}

// Confirmation is the result of CLUSTER CONFIRM.
type Confirmation struct {
	WasPaused bool `json:"was_paused"`
}

// Confirm carries out CLUSTER CONFIRM.
func (s *Service) Confirm(ctx context.Context, args []string) (Confirmation, *errcode.Error) {
	if fault := CountArgs("CLUSTER CONFIRM", args, ""); fault != nil {
		return Confirmation{}, fault
	}
	wasPaused, err := s.Broker.Confirm(ctx)
	if err != nil {
		return Confirmation{}, errcode.From(err, errcode.MetadataUnavailable)
	}
	return Confirmation{wasPaused}, nil
}
