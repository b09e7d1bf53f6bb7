package broker

import (
	"bytes"
	"encoding/json"
	"maps"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Event is a change in the cluster. Only one broker reports it: the broker that has made the change, or was elected.
type Event struct {
	Kind      EventKind
	Topic     *Topic       // nil with ControllerElected
	Partition partition.ID // only with LeaderElected
}

// EventKind is the kind of an Event.
type EventKind uint8

// The kinds of events.
const (
	TopicCreated EventKind = iota + 1
	TopicAltered
	TopicDeleted
	LeaderElected
	ControllerElected
)

// OnEvent makes the broker call report for each later event. report must not block.
func (b *Broker) OnEvent(report func(Event)) { b.changes.listener.Store(&report) }

// NoteLeadership reports that this broker has been elected as the leader of a partition.
func (b *Broker) NoteLeadership(topicID string, id partition.ID) {
	if t := b.topics.ByID(topicID); t != nil {
		b.report(Event{Kind: LeaderElected, Topic: t, Partition: id})
	}
}

// NoteControl reports that this broker has become the controller.
func (b *Broker) NoteControl() { b.report(Event{Kind: ControllerElected}) }

// report passes an event on, unless clients cannot see its topic.
func (b *Broker) report(e Event) {
	isHidden := e.Topic != nil && (isInternal(e.Topic.Meta.Name) || e.Topic.Set.Restoring)
	if report := b.changes.listener.Load(); report != nil && e.Kind != 0 && !isHidden {
		(*report)(e)
	}
}

// alterationEvent returns the event for a new version of a topic. It returns the zero Event if only the server's own
// state has changed.
func alterationEvent(before, after *Topic) Event {
	isSame := before.Meta.Plan == after.Meta.Plan && maps.Equal(before.Meta.Settings, after.Meta.Settings) &&
		bytes.Equal(streamConfig(before), streamConfig(after))
	switch {
	case before.Set.Restoring:
		return Event{Kind: TopicCreated, Topic: after}
	case isSame:
		return Event{}
	}
	return Event{Kind: TopicAltered, Topic: after}
}

// streamConfig returns the configuration that JetStream's API has stored, without the server's state beside it.
func streamConfig(t *Topic) json.RawMessage {
	var stream struct {
		Config json.RawMessage `json:"config"`
	}
	_ = json.Unmarshal(t.Meta.Stream, &stream) // it is empty unless that API has created or changed the topic
	return stream.Config
}
