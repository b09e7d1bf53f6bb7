package mirror

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// source reads Kafka or JetStream. It changes nothing there.
type source interface {
	// describe returns the selected topics by name.
	describe(ctx context.Context) (map[string]*sourceTopic, error)
	// continues reports whether a source topic is the source of its copy, although its id has changed.
	continues(ctx context.Context, t *topic) (bool, error)
	// verify returns a stopError if the source no longer has the records of a copied log.
	verify(ctx context.Context, l *copiedLog, tail mirroring.Tail) error
	// follow copies what can change apart from the ends of the logs, such as committed offsets. It notes the
	// groups and the failures in the topics.
	follow(ctx context.Context, topics []*topic)
	// copy appends records until a time, or until it has nothing to do. It notes failures in the logs.
	copy(ctx context.Context, logs []*copiedLog, until time.Time)
	// omissions returns the notes that concern the whole mirror. It is called after follow or survey. payloadMax is
	// limits.payload of the local server.
	omissions(topics []*sourceTopic, payloadMax int64) []string
	// survey adds sizes, groups and users to the result of Check.
	survey(ctx context.Context, topics map[string]*sourceTopic, s *Survey) error
	close()
}

// openSource connects to the source. fail is called if the connection becomes unusable.
func openSource(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer, fail func(error)) (source, error) {
	if c.NATS != "" {
		return openJetStream(ctx, c, dialer, fail)
	}
	return openKafka(ctx, c, dialer)
}

// sourceTopic is a topic or stream as one check has found it.
type sourceTopic struct {
	id          string // see mirroring.State.Source; may be empty with err
	err         error  // why it cannot be copied; a refusal unless a retry may help
	logs        []sourceLog
	settings    setting.Topic
	partitioner string   // empty: the source does not store it
	notes       []string // about settings that the copy does not honour
	localKeys   []string // the source's settings for replication and tiering, which each cluster chooses for itself

	isTrunkline     bool // only known with Kafka's protocol
	kafkaID         [16]byte
	stream          *streams.MirroredStream // nil for Kafka
	listedConsumers int                     // including those that are not copied
	state           streamState
	address         string                 // of a stream; see mirroring.State.Address
	created         time.Time              // of a stream
	details         *streams.SourceDetails // nil unless the source is a Trunkline that reports them
	recordsRequests bool                   // the mirror's own requests add messages to the stream
}

// sourceLog has the offsets [start, end).
type sourceLog struct {
	start, end    record.Offset
	withheld      record.Offset // further offsets of a stream, which cannot be read yet
	leader, epoch int32         // only in Kafka; the epoch is -1 if it is unknown
	err           error         // why the offsets are unknown
}

// refusal is the reason why a topic gets no copy.
type refusal struct {
	error
	needsOtherProtocol bool
}
