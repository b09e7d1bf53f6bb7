package coordinator

import (
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

// reselect resolves the regular expressions of all Kafka members, if topics or rules have changed. If each member found
// a new topic at its own heartbeat, the first would seem to be the only reader, and lose its other partitions.
func (g *Group) reselect(from Subscriber) {
	k := &g.native.kafka
	k.selecting.Lock()
	defer k.selecting.Unlock()
	selection := from.Selection()
	if selection == k.selection {
		return
	}
	k.selection = selection
	members := g.regexMembers()
	selected := make(map[kafkaSubscription][]string)
	for _, m := range members {
		key := subscriptionOf(&m)
		if _, ok := selected[key]; !ok {
			selected[key], _ = from.SelectTopics(m.User, m.Names, m.Regex) // a heartbeat has checked the expression
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.checkUsableLocked() != nil {
		return
	}
	for id := range members {
		m, _ := g.state.Kafka(id)
		topics, ok := selected[subscriptionOf(&m)]
		if !ok || k.resizeLocked(k.sessions[id], memberBytes(id, &m.KafkaProfile, topics)) != nil {
			continue // its next heartbeat resolves the subscription, or gets the error
		}
		if m.User != "" { // otherwise the member may be older than its login
			k.sessions[id].selection = selection
		}
		if !slices.Equal(topics, m.Topics) {
			_, _ = g.state.Step(time.Now(), group.Reselect{Member: id, Topics: topics}) // the member exists
			g.topics.stale = true
			g.markUnindexedLocked()
			g.scheduleLocked(0)
		}
	}
}

// kafkaSubscription is equal for members that select the same topics.
type kafkaSubscription struct{ user, names, regex string }

func subscriptionOf(m *group.KafkaMember) kafkaSubscription {
	return kafkaSubscription{m.User, strings.Join(m.Names, " "), m.Regex}
}

func (g *Group) regexMembers() (all map[string]group.KafkaMember) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id := range g.native.kafka.sessions {
		if m, _ := g.state.Kafka(id); m.Regex != "" {
			put(&all, id, m)
		}
	}
	return all
}
