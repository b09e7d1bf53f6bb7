package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// shareType is the protocol type of a share group in ListGroups.
const shareType = "share"

// shareLagVersion is the first version of DescribeShareGroupOffsets that reports the lag.
const shareLagVersion = 1

// kafkaShare has the details of a share group. Its start offsets are the offsets of its kafkaGroup.
type kafkaShare struct {
	withheld error                     // why the source does not reveal the start offsets; a retry does not help
	lags     map[group.Partition]int64 // unfinished records; missing or negative if unknown
	settings group.Settings
	warnings []string // about configurations that are not copied
}

var errNoShareOffsets = errors.New("the source does not reveal start offsets, which needs Kafka 4.1 or later")

// readShareGroups reads the start offsets and the configurations of share groups. With an error, some groups have none.
func (k *kafkaSource) readShareGroups(ctx context.Context, groups []*kafkaGroup) error {
	failures := make(chan error, len(groups))
	Each(groups, func(g *kafkaGroup) {
		g.share = &kafkaShare{lags: make(map[group.Partition]int64), settings: group.ShareSettings()}
		err := k.readStartOffsets(ctx, g)
		if len(g.offsets) > 0 {
			err = k.readShareSettings(ctx, g)
		}
		if err != nil {
			g.offsets = nil
			failures <- fmt.Errorf("share group %s: %w", g.Group, err)
		}
	})
	close(failures)
	withheld := make(map[string][]string) // names by reason
	before := k.started
	k.started = make(map[string]map[group.Partition]bool)
	for _, g := range groups {
		k.started[g.Group] = before[g.Group]
		if len(g.offsets) > 0 || len(failures) == 0 {
			k.started[g.Group] = g.failVanishedOffsets(before[g.Group])
		}
		if g.share.withheld != nil {
			reason := g.share.withheld.Error()
			withheld[reason] = append(withheld[reason], g.Group)
		}
		if len(g.offsets) > 0 {
			k.committing[g.Group] = shareType
		} else if len(failures) == 0 {
			delete(k.committing, g.Group)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(withheld)) {
		k.withheldShares = append(k.withheldShares, fmt.Sprintf("the start offsets of the share groups %s are not copied for any topic: %s",
			ListNames(withheld[reason]), reason))
	}
	return <-failures
}

func (k *kafkaSource) readStartOffsets(ctx context.Context, g *kafkaGroup) error {
	r := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: g.Group}}}
	response, err := ask[*kmsg.DescribeShareGroupOffsetsResponse](ctx, k.client, r)
	if err == nil && len(response.Groups) != 1 {
		return errUnanswered
	}
	if err == nil {
		err = kerr.ErrorForCode(response.Groups[0].ErrorCode)
	}
	switch {
	case err == nil:
		g.setStartOffsets(response.Groups[0].Topics, response.Version >= shareLagVersion)
	case errors.Is(err, kerr.GroupIDNotFound):
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		g.share.withheld = kafkaError(kerr.GroupAuthorizationFailed.Code, "Describe")
	case errors.Is(err, kerr.UnsupportedVersion) || k.lacksRequest(ctx, r.Key()):
		g.share.withheld = errNoShareOffsets
	default:
		return err
	}
	return nil
}

// lacksRequest reports whether a broker confirms that it does not serve a request. The client does not export its error for that.
func (k *kafkaSource) lacksRequest(ctx context.Context, key int16) bool {
	response, err := ask[*kmsg.ApiVersionsResponse](ctx, k.client, kmsg.NewPtrApiVersionsRequest())
	return err == nil && response.ErrorCode == 0 &&
		!slices.ContainsFunc(response.ApiKeys, func(served kmsg.ApiVersionsResponseApiKey) bool { return served.ApiKey == key })
}

func (g *kafkaGroup) setStartOffsets(topics []kmsg.DescribeShareGroupOffsetsResponseGroupTopic, hasLags bool) {
	for _, t := range topics {
		committed := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			committed.Partitions = append(committed.Partitions,
				kmsg.OffsetFetchResponseGroupTopicPartition{Partition: p.Partition, Offset: p.StartOffset, ErrorCode: p.ErrorCode})
			if hasLags {
				g.share.lags[group.Partition{Topic: t.Topic, ID: partition.ID(p.Partition)}] = p.Lag
			}
		}
		g.offsets = append(g.offsets, committed)
	}
}

// failVanishedOffsets gives an error to the partitions that have had a start offset and are now listed without one, because
// Kafka reports none if it cannot read their state. It returns the listed partitions that have or have had a start offset.
func (g *kafkaGroup) failVanishedOffsets(before map[group.Partition]bool) map[group.Partition]bool {
	started := make(map[group.Partition]bool)
	for _, committed := range g.offsets {
		for i, p := range committed.Partitions {
			at := group.Partition{Topic: committed.Topic, ID: partition.ID(p.Partition)}
			started[at] = hasOffset(p) || before[at]
			if before[at] && !hasOffset(p) {
				committed.Partitions[i].ErrorCode = cmp.Or(p.ErrorCode, kerr.CoordinatorNotAvailable.Code)
			}
		}
	}
	return started
}

func hasOffset(p kmsg.OffsetFetchResponseGroupTopicPartition) bool { return p.Offset >= 0 }

func hasAnyOffset(committed kmsg.OffsetFetchResponseGroupTopic) bool {
	return slices.ContainsFunc(committed.Partitions, hasOffset)
}

// readShareSettings leaves the defaults if the source refuses the configurations.
func (k *kafkaSource) readShareSettings(ctx context.Context, g *kafkaGroup) error {
	r := kmsg.NewPtrDescribeConfigsRequest()
	r.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: g.Group}}
	response, err := ask[*kmsg.DescribeConfigsResponse](ctx, k.client, r)
	if err != nil || len(response.Resources) != 1 {
		return cmp.Or(err, errUnanswered)
	}
	switch err := kafkaError(response.Resources[0].ErrorCode, "DescribeConfigs"); {
	case err == nil:
		g.share.applyConfigs(response.Resources[0].Configs)
	case errors.Is(err, kerr.GroupAuthorizationFailed), errors.Is(err, kerr.InvalidRequest):
		g.share.warnings = append(g.share.warnings, "gets the default settings, because its configurations cannot be read: "+err.Error())
	default:
		return err
	}
	return nil
}

// applyConfigs applies the group's own values, and the broker's defaults for the delivery of records.
func (s *kafkaShare) applyConfigs(configs []kafkaConfig) {
	for _, c := range configs {
		if c.Value == nil || *c.Value == "" || !strings.HasPrefix(c.Name, "share.") && !strings.HasPrefix(c.Name, "errors.") {
			continue
		}
		isOwn := c.Source == kmsg.ConfigSourceGroupConfig
		one, fault := service.ShareSettingOf(c.Name, *c.Value)
		changed := s.settings
		if fault == nil && one.Key != "" {
			fault = changed.Set(one.Key, one.Value)
		}
		switch {
		case fault != nil && isOwn:
			s.warnings = append(s.warnings, fmt.Sprintf("is copied without %s=%s: %s", c.Name, *c.Value, fault.What))
		case fault != nil, changed.Kafka != s.settings.Kafka && !isOwn:
		case changed.Records.DeadLetter != "": // the copy has no owner, whose permissions the dead letters would need
			s.warnings = append(s.warnings, fmt.Sprintf("is copied without its dead-letter topic, which needs an owner; "+
				"before its members start, set dead_letter=%s with trunkline group alter", one.Value))
		default:
			s.settings = changed
		}
	}
	if fault := s.settings.Check(); fault != nil {
		s.settings.Kafka = group.KafkaSettings{}
		s.warnings = append(s.warnings, "is copied without its session timeout and heartbeat interval: "+fault.What)
	}
}

// startOffset returns the offset at which the group continues in a log, or a negative offset if its first member decides.
func (g *kafkaGroup) startOffset(p kmsg.OffsetFetchResponseGroupTopicPartition, l *SourceLog) record.Offset {
	if p.Offset < 0 && g.share != nil && g.share.settings.Start == group.Earliest { // the group would otherwise be missing
		return l.Start
	}
	return record.Offset(p.Offset)
}

// finished returns the number of records after the start offsets that the group has finished in a topic, or -1 if it is
// unknown. The copy delivers them again. The result is too high if the topic has grown since the lags were read.
func (s *kafkaShare) finished(committed kmsg.OffsetFetchResponseGroupTopic, t *kafkaTopic) (sum int64) {
	for _, p := range committed.Partitions {
		l := t.logAt(p.Partition)
		if p.Offset < 0 && p.ErrorCode == 0 {
			continue
		}
		if l == nil || l.Err != nil || p.ErrorCode != 0 {
			return -1
		}
		end := int64(l.End + l.Withheld)
		retained := end - max(p.Offset, int64(l.Start))
		if retained <= 0 {
			continue
		}
		lag, isKnown := s.lags[group.Partition{Topic: committed.Topic, ID: partition.ID(p.Partition)}]
		if !isKnown || lag < 0 {
			return -1
		}
		sum += min(max(end-p.Offset-lag, 0), retained)
	}
	return sum
}

// redeliveryNote describes the result of finished.
func redeliveryNote(topic string, finished int64) string {
	count := fmt.Sprintf("up to %d finished records", finished)
	switch {
	case finished < 0:
		count = "an unknown number of finished records"
	case finished == 0:
		count = "no finished records"
	case finished == 1:
		count = "up to 1 finished record"
	}
	return fmt.Sprintf("continues at its start offsets in %s, so it gets %s again, and its delivery counts start again", topic, count)
}

// beginsAtFirst reports whether the copy of a share group reads the partitions without a start offset from their first record.
func (g *kafkaGroup) beginsAtFirst(committed kmsg.OffsetFetchResponseGroupTopic) bool {
	return g.share != nil && (g.share.settings.Start == group.Earliest || hasAnyOffset(committed))
}

// unstarted returns the number of records in the partitions without a start offset.
func unstarted(committed kmsg.OffsetFetchResponseGroupTopic, t *kafkaTopic) (sum int64) {
	for _, p := range committed.Partitions {
		if l := t.logAt(p.Partition); l != nil && !hasOffset(p) && p.ErrorCode == 0 {
			sum += int64(l.End - l.Start)
		}
	}
	return sum
}

// shareWarnings returns what the copy of a share group lacks in a topic.
func (g *kafkaGroup) shareWarnings(committed kmsg.OffsetFetchResponseGroupTopic, t *kafkaTopic) []string {
	warnings := slices.Clip(g.share.warnings)
	if !g.beginsAtFirst(committed) {
		warnings = append(warnings,
			fmt.Sprintf("has no start offset in %s at the source, so it skips the records from before its first member joins here", committed.Topic))
	} else if count := unstarted(committed, t); count > 0 {
		warnings = append(warnings, fmt.Sprintf("has partitions of %s without a start offset at the source, so it gets all their records (%d), "+
			"also those that it has finished or would skip there", committed.Topic, count))
	}
	if !slices.ContainsFunc(g.offsets, g.beginsAtFirst) {
		warnings = append(warnings, "is not copied until it has a start offset, and neither are its configurations")
	}
	return warnings
}

// reportShare adds the notes and warnings about a share group to a topic.
func (g *kafkaGroup) reportShare(t *Topic, committed kmsg.OffsetFetchResponseGroupTopic, source *kafkaTopic) {
	for _, warning := range g.shareWarnings(committed, source) {
		t.Warnings = append(t.Warnings, "share group "+g.Group+" "+warning)
	}
	finished := int64(-1)
	if t.isStill() { // the ends are older than the lags
		finished = g.share.finished(committed, source)
	}
	t.notes = append(t.notes, "share group "+g.Group+" "+redeliveryNote(committed.Topic, finished))
}
