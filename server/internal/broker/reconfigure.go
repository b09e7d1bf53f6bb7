package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
)

// reconfigure gives the topics of a partitioner the configuration of next. It checks all of them before it changes the first.
// After an interruption each topic has one of the two configurations on all brokers, and another call completes the change.
func (b *Broker) reconfigure(ctx context.Context, plugin request.Plugin, next *pluginpool.Partitioner, acceptReorder bool) error {
	var topics []*Topic
	for _, t := range b.topics.Stored() {
		config := pluginpool.ConfigOf(t.Meta.Reference.Digests)
		isCalled := t.Meta.Plan.Kind == partition.KindCalled && t.Meta.Plan.By() == plugin.Name
		if isCalled && config != pluginpool.AnyConfig && !next.HasConfig(config) {
			topics = append(topics, t)
		}
	}
	change := func(t *Topic, dryRun bool) *errcode.Error {
		err := b.alter(ctx, b.topics.lookupSame(t), t.Meta.Name, Alteration{config: new(next.Config()), AcceptReorder: acceptReorder, DryRun: dryRun})
		if err == nil || errors.Is(err, errcode.Of(errcode.UnknownTopic)) {
			return nil
		}
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	refusal := func(what, hint string) error {
		return errcode.New(errcode.PluginNotReplaced, fmt.Sprintf("the new configuration of %s is not used: %s", plugin, what), hint)
	}
	var worst *errcode.Error
	withRecords, highest := 0, -1
	for _, t := range topics {
		fault := change(t, true)
		if fault == nil {
			continue
		}
		lack, lacksConsent := errors.AsType[consentError](fault)
		if !lacksConsent {
			return refusal(fault.What, fault.Hint)
		}
		withRecords++
		if lack.percent > highest {
			worst, highest = fault, lack.percent
		}
	}
	if worst != nil {
		what := worst.What
		if withRecords > 1 {
			what += fmt.Sprintf(" (that is the highest share among %d topics with records)", withRecords)
		}
		return refusal(what, fmt.Sprintf("undo the change, or accept it for the cluster: trunkline plugin reload %s --all --accept-reorder",
			errcode.Quote(plugin.String())))
	}
	for i, t := range topics {
		switch fault := change(t, false); {
		case fault != nil && i == 0:
			return refusal(fault.What, fault.Hint)
		case fault != nil:
			return refusal(fault.What, fmt.Sprintf("%d of %d topics have it; run the command again", i, len(topics)))
		}
	}
	return nil
}
