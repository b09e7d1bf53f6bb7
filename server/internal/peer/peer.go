// Package peer connects brokers. Each broker dials every other one and sends its requests on that connection. The other
// broker answers in any order, so that a slow partition does not delay the rest.
//
// A connection starts as text on the client port, so that brokers need no other port: both sides start TLS if they
// have it, and prove that they know the cluster's secret, see handshake.go. Then it carries messages, see message.go.
// What the messages mean is up to the callers.
//
// # Brokers trust each other
//
// Links and relays begin with the handshake in handshake.go, in plain text on the client port. It starts TLS if
// both sides have it; then the dialer proves the secret, and only then the listener. A relay returns to front/text as a
// connection that may name its client.
//
// # Silence
//
// A connection ends after SilenceMax without a byte. Package replication detects a silent broker sooner, because it polls
// Mesh.Senders, and then calls Mesh.Disconnect (silence.go).
//
// # Terms
//
//   - link: the connection on which a broker sends its requests to another one
package peer

import (
	"errors"
	"time"
)

// Identity describes a broker to its peers.
type Identity struct {
	Cluster     string `json:"cluster"`
	Broker      int32  `json:"broker"`
	Incarnation int64  `json:"incarnation"` // counts the registrations of the broker
	Level       int    `json:"level"`       // of the requests that the broker knows
	// Replication marks the second connection of a broker, on which it fetches records as a follower.
	Replication bool `json:"replication,omitempty"`
}

// ErrRefused means that the other side does not accept the connection.
var ErrRefused = errors.New("it refuses the connection")

const (
	// beatEvery is the time after which a side without other messages sends an empty one.
	beatEvery = time.Second
	// HeartbeatEvery replaces beatEvery on a link for replication. Its requests are small, so they delay no heartbeat.
	// The interval depends on no setting, so that brokers can have different silence timeouts.
	HeartbeatEvery = 250 * time.Millisecond
	// SilenceMax is the time without any message after which a connection is given up. It is shorter than the default
	// time limit of a publish, so that publishers learn the outcome from the broker that they are connected to.
	SilenceMax = 5 * time.Second
	// dialTime limits connecting and the handshake.
	dialTime = 3 * time.Second
)

// The kinds of messages.
const (
	// KindInterest is an event: subscriptions for live subjects have begun or ended at the sender.
	KindInterest Kind = 1
	// KindLive is a message on a live subject for subscribers of the receiver. It has no answer.
	KindLive Kind = 2
	// KindCall is a command that changes or shows something, with a name and JSON.
	KindCall Kind = 3
	// KindJetStream is a message on a subject of JetStream's API, for the broker that runs the consumer groups. It has
	// no answer.
	KindJetStream Kind = 4
	// KindJetStreamUser is the same from a client that has logged in.
	KindJetStreamUser Kind = 7
	// KindAppend is a group of records for a partition.
	KindAppend Kind = 8
	// KindRead asks for records of a partition.
	KindRead Kind = 9
	// KindState asks for the offsets of a partition.
	KindState Kind = 10
	// KindSince asks for the offset of a time.
	KindSince Kind = 11
	// KindFollow asks for events about the high watermark of a partition, or for no more of them.
	KindFollow Kind = 12
	// KindMoved is such an event.
	KindMoved Kind = 13
	// KindTrim deletes the first records of a partition.
	KindTrim Kind = 14
	// KindAsk is a question about the messages of a stream with limits.
	KindAsk Kind = 15

	// KindFetch asks a leader for the records that a follower lacks, and acknowledges the earlier ones.
	KindFetch Kind = 16
	// KindReplica asks for the state of a replica.
	KindReplica Kind = 17
	// KindAssignments asks for the assignments of partitions that have changed.
	KindAssignments Kind = 18
	// KindTrimmedIDs asks for the message ids of records that a replica has deleted.
	KindTrimmedIDs Kind = 19
	// KindRemovals asks a leader for the removals that a follower lacks, and acknowledges the earlier ones.
	KindRemovals Kind = 24
	// KindEpoch asks for the highest leader epoch that a replica knows.
	KindEpoch Kind = 25
)
