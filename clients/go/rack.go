package trunkline

import (
	"slices"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
)

// WithRack names the rack or zone of the client, as the option rack of the brokers does. A Consumer or GroupConsumer then
// reads each partition from an in-sync replica in that rack, and from the leader if there is none or if that replica
// fails. It receives the same records either way. Producers still write to the leaders.
func WithRack(rack string) Option { return func(o *options) { o.rack = rack } }

// followersIn returns the brokers in a rack from which a partition should be read instead of from its leader.
func (m *Metadata) followersIn(rack string, p *Partition) (followers []link.Broker) {
	if rack == "" || p.Error != "" { // after an error, the answering broker may be cut off and have an outdated ISR
		return nil
	}
	for _, b := range m.Brokers {
		switch {
		case b.Rack != rack || b.Port <= 0:
		case b.ID == p.Leader:
			return nil
		case slices.Contains(p.ISR, b.ID) && !slices.Contains(m.Unreachable, b.ID):
			followers = append(followers, m.link(b))
		}
	}
	return followers
}
