package streams

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// SourceDetails has what a mirror needs to know about a stream, and what JetStream's API does not say.
type SourceDetails struct {
	Error    string `json:"error,omitempty"` // why other fields are missing
	Topic    string `json:"topic"`
	TopicID  string `json:"topic_id"`
	IsStream bool   `json:"is_stream"` // otherwise a mirror with Kafka's protocol copies it
	// End is the high watermark. Unlike last_seq, it includes the messages that an open transaction withholds.
	End                record.Offset     `json:"end"`
	HasOpenTransaction bool              `json:"open_transaction,omitempty"`
	Settings           map[string]string `json:"settings,omitempty"`
	Stored             json.RawMessage   `json:"stored,omitempty"` // a storedStream
}

// SourceDetails must be called after the stream's state was read, so that End is not below its last sequence.
func (s *Service) SourceDetails(ctx context.Context, c *service.Client, stream string) *SourceDetails {
	t, fault := s.openWithConfig(c, service.Describe, stream)
	if fault != nil {
		return &SourceDetails{Error: fault.Description}
	}
	d := &SourceDetails{Topic: t.Meta.Name, TopicID: t.Meta.ID, IsStream: service.IsMirroredAsStream(t)}
	if !d.IsStream {
		return d
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	all, fault := present(ctx, t)
	if fault != nil {
		d.Error = fault.Description
		return d
	}
	d.End, d.HasOpenTransaction = service.EndForMirrors(all[0].log) // a mirror refuses a stream with several partitions
	d.Settings = t.Set.Text()
	d.Stored = t.Meta.Stream
	return d
}

// OtherReaders are the groups that read a stream without being its consumers, such as those of Kafka clients.
type OtherReaders struct {
	Groups []string `json:"groups,omitempty"`
	Hidden int      `json:"hidden,omitempty"` // further groups, which the client may not describe
	// HiddenConsumers counts the consumers that the list leaves out for the same reason.
	HiddenConsumers int `json:"hidden_consumers,omitempty"`
}

// OtherReaders asks all coordinators, and fails unless all of them respond.
func (s *Service) OtherReaders(ctx context.Context, c *service.Client, stream string) (*OtherReaders, *Fault) {
	t, fault := s.open(c, service.Describe, stream)
	if fault != nil {
		return nil, fault
	}
	before, err := s.groups.Consumers(ctx, t.Meta.Name)
	if err != nil {
		return nil, faultOf(err)
	}
	names, err := s.role.opt.Groups.ReaderNames(ctx, []string{t.Meta.ID})
	if err != nil {
		return nil, faultOf(err)
	}
	after, err := s.groups.Consumers(ctx, t.Meta.Name) // short-lived consumers may have come and gone
	if err != nil {
		return nil, faultOf(err)
	}
	isConsumer := make(map[string]bool)
	for _, one := range slices.Concat(before, after) {
		isConsumer[group.QueueName(one.Topic, one.Name)] = true
	}
	readers := new(OtherReaders)
	for _, one := range after {
		if !c.May(service.Describe, consumerID{one.Topic, one.Name}.group()) {
			readers.HiddenConsumers++
		}
	}
	for _, name := range names {
		switch {
		case isConsumer[name]:
		case c.May(service.Describe, service.Group(name)):
			readers.Groups = append(readers.Groups, name)
		default:
			readers.Hidden++
		}
	}
	return readers, nil
}
