package mirror

import (
	"context"
	"fmt"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// Source reads the system that a mirror copies. It changes nothing there.
type Source interface {
	// Describe returns the selected topics by name. The following calls concern only these topics.
	Describe(ctx context.Context) (map[string]*SourceTopic, error)
	// Verify returns a StopError if the source no longer has the records of a copied log.
	Verify(ctx context.Context, l *CopiedLog, tail mirroring.Tail) error
	// Follow copies what can change apart from the ends of the logs, such as committed offsets. It notes the
	// groups and the failures in the topics.
	Follow(ctx context.Context, topics []*Topic)
	// Copy appends records until a time, or until it has nothing to do. It notes failures in the logs.
	Copy(ctx context.Context, logs []*CopiedLog, until time.Time)
	// Visibility describes what the source may hide from the mirror's user.
	Visibility() Visibility
	// Omissions returns the notes that concern the whole mirror. It is called after Follow or Survey, with the topics
	// that can be copied. payloadMax is limits.payload of the local server.
	Omissions(topics []string, payloadMax int64) []string
	// Survey adds sizes, groups and users to the result of Check.
	Survey(ctx context.Context, s *Survey) error
	Close()
}

// TopicRules are the decisions about a single topic that depend on its source.
type TopicRules interface {
	// Continues reports whether the source topic is the source of its copy, although its id has changed.
	Continues(ctx context.Context, t *Topic) (bool, error)
	// Configure completes a request that creates or changes the copy.
	Configure(ctx context.Context, t *Topic, change *mirroring.Topic) error
	// CountsLosses is false if the source deletes records because they are processed or replaced.
	CountsLosses(t *Topic) bool
}

// Visibility has the notes about a source that silently leaves entries out of its listings. The mirror cannot detect
// whether there are such entries.
type Visibility struct {
	notes         []string // for the whole mirror
	withoutGroups []string // for each topic, while the mirror copies no group at all
}

// hiddenNote returns a note for Visibility. format describes the hidden entries, with %s for the user.
func hiddenNote(format, user string) string {
	name := "the mirror's user"
	if user != "" {
		name = "user " + user
	}
	return "the source hides " + fmt.Sprintf(format, name) + ", and they are not copied"
}

// OwnDialer connects to the mirror's own server.
type OwnDialer func(context.Context) (*trunkline.Client, error)

// ClusterOpener returns the source of a mirror with the option trunkline.
type ClusterOpener func(*bridge.Mirror, nats.Dialer, OwnDialer) Source

// openSource connects to Kafka or JetStream. fail is called if the connection becomes unusable.
func openSource(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer, fail func(error)) (Source, error) {
	if c.NATS != "" {
		return openJetStream(ctx, c, dialer, fail)
	}
	return openKafka(ctx, c, dialer)
}

// SourceTopic is a topic or stream as one check has found it.
type SourceTopic struct {
	ID        string // see mirroring.State.Source; may be empty with Err
	Err       error  // why it cannot be copied; a refusal unless a retry may help
	Logs      []SourceLog
	Settings  setting.Topic
	Rules     TopicRules // may be nil with Err
	notes     []string   // about settings that the copy does not honour
	localKeys []string   // the source's settings for replication and tiering, which each cluster chooses for itself

	isTrunkline  bool  // it is from a Trunkline, but is read with another protocol
	CreatesEarly bool  // the copy is created although some logs have an error
	HoldsStart   bool  // a copy with records is trimmed only up to CopiedLog.Released
	IsFinal      bool  // the source has confirmed that it accepts no more records
	IsNotCopied  bool  // this cluster is the primary
	WhyOther     error // replaces errRecreated, unless it is nil

	// These texts replace the usual reason for which a promotion waits, unless they are empty.
	WhyWithheld string // why the last records cannot be read yet
	whyGrowing  string // why the topic never stops growing
}

// SourceLog has the offsets [Start, End).
type SourceLog struct {
	Start, End    record.Offset
	FirstLive     record.Offset // the source has removed all messages below it; it may be less than Start
	HasLostStart  bool          // files are missing, so Start is no decision to delete records
	Withheld      record.Offset // further offsets, which cannot be read yet
	leader, Epoch int32         // 0 if the source has none; the epoch is -1 if it is unknown
	Err           error         // why the offsets are unknown
}

// refusal is the reason why a topic gets no copy.
type refusal struct {
	error
	needsOtherProtocol bool
	stop               error // the StopError for a topic that has a copy already; nil: that copy waits
}

// Refuse returns the error for a topic that gets no copy, and whose existing copy waits.
func Refuse(reason error) error { return refusal{error: reason} }
