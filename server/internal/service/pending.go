package service

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// This file stages changes of groups in transactions. The caller has authorised the transactional id, and added the group
// to the transaction. A change is stored on return, and may be repeated. After an error it may still be pending, so the
// transaction must not be committed.

type (
	// InTransaction names an open transaction.
	InTransaction = coordinator.InTransaction
	// MemberCommit is the COMMIT of a member that has sent JOIN.
	MemberCommit = coordinator.MemberCommit
)

// OffsetCommit is a TxnOffsetCommit.
type OffsetCommit struct {
	Group      string
	By         classicgroup.Identity
	Generation int32 // negative: the client names no member
	Offsets    []Offset
}

// StageOffsets works like CommitOffsets in a transaction.
func (c *Client) StageOffsets(ctx context.Context, in InTransaction, r OffsetCommit) (classicgroup.Code, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, r.Group)
	if err != nil {
		return classicgroup.OK, err
	}
	commit := coordinator.KafkaCommit{Identity: r.By, Generation: r.Generation, Positions: c.committable(ctx, r.Offsets)}
	if len(commit.Positions) == 0 {
		return classicgroup.OK, nil
	}
	return at.StageKafka(ctx, r.Group, in, commit)
}

// GroupStager passes the positions and acknowledgements of a Staged transaction to their groups, at any broker.
type GroupStager struct{ *Caller }

// CheckPositions has the checks of StagePositions that need no coordinator.
func (g GroupStager) CheckPositions(r MemberCommit) *errcode.Error {
	if err := cmp.Or(g.Authorize(Consume, Group(r.Group)), group.CheckName(r.Group)); err != nil {
		return err
	}
	if r.Member == "" {
		return errcode.New(errcode.StaleGeneration, "this connection is not a member of group "+errcode.Clip(r.Group), "send JOIN first")
	}
	for _, p := range r.Positions {
		if _, err := g.consumable(p.Partition); err != nil {
			return err
		}
	}
	return nil
}

// StagePositions works like Membership.Commit in a transaction, at any broker.
func (g GroupStager) StagePositions(ctx context.Context, in InTransaction, r MemberCommit) *errcode.Error {
	if err := g.CheckPositions(r); err != nil {
		return err
	}
	return g.svc.opt.Groups.StagePositions(ctx, in, g.Reference(), r)
}

// CheckAck parses and authorises an acknowledgement for StageAcks. The result has the full name of its group.
func (g GroupStager) CheckAck(subject, payload []byte) (jetstream.Delivery, *errcode.Error) {
	d, ok := jetstream.ParseDelivery(subject)
	if !ok {
		return d, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not the reply subject of a record", errcode.Clip(subject)), "send it as it was received")
	}
	kind, _, _, ok := jetstream.ParseAck(payload)
	if _, pulls := jetstream.CutNext(payload); !ok || pulls || kind != jetstream.Acked {
		return d, errcode.New(errcode.BadArgs, fmt.Sprintf("%q cannot be part of a transaction", errcode.Clip(payload)),
			"send +ACK, or send this outside the transaction")
	}
	topic := d.Stream
	if t := g.svc.StreamTopic(d.Stream); t != nil && g.May(Describe, Topic(t.Meta.Name)) {
		topic = t.Meta.Name
	}
	pattern, _, isScoped := strings.Cut(d.Group, ":")
	if isFullName := isScoped && address.ValidSubject(pattern) && address.Match(pattern, topic); !isFullName {
		d.Group = group.QueueName(topic, d.Group)
	}
	return d, cmp.Or(g.Authorize(Consume, groupAndTopics(d.Group)...), group.CheckName(d.Group))
}

// StageAcks acknowledges deliveries of one group in a transaction, at any broker. Their records are not delivered again
// unless it is aborted. STALE_GENERATION means that a delivery is not current.
func (g GroupStager) StageAcks(ctx context.Context, in InTransaction, name string, all []jetstream.Delivery) *errcode.Error {
	if err := g.Authorize(Consume, groupAndTopics(name)...); err != nil {
		return err
	}
	return g.svc.opt.Groups.StageAcks(ctx, name, in, all)
}
