package mirror

import (
	"context"
	"fmt"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// source reads the system that a mirror copies. It changes nothing there.
type source interface {
	// describe returns the selected topics by name. The following calls concern only these topics.
	describe(ctx context.Context) (map[string]*sourceTopic, error)
	// verify returns a stopError if the source no longer has the records of a copied log.
	verify(ctx context.Context, l *copiedLog, tail mirroring.Tail) error
	// follow copies what can change apart from the ends of the logs, such as committed offsets. It notes the
	// groups and the failures in the topics.
	follow(ctx context.Context, topics []*topic)
	// copy appends records until a time, or until it has nothing to do. It notes failures in the logs.
	copy(ctx context.Context, logs []*copiedLog, until time.Time)
	// visibility describes what the source may hide from the mirror's user.
	visibility() visibility
	// omissions returns the notes that concern the whole mirror. It is called after follow or survey, with the topics
	// that can be copied. payloadMax is limits.payload of the local server.
	omissions(topics []string, payloadMax int64) []string
	// survey adds sizes, groups and users to the result of Check.
	survey(ctx context.Context, s *Survey) error
	close()
}

// roundSource is a source that reports its changes, and so decides itself when a check is due.
type roundSource interface {
	// round replaces the method of the runner.
	round(ctx context.Context, r *runner) error
}

// topicRules are the decisions about a single topic that depend on its source.
type topicRules interface {
	// continues reports whether the source topic is the source of its copy, although its id has changed.
	continues(ctx context.Context, t *topic) (bool, error)
	// configure completes a request that creates or changes the copy.
	configure(ctx context.Context, t *topic, change *mirroring.Topic) error
	// countsLosses is false if the source deletes records because they are processed or replaced.
	countsLosses(t *topic) bool
}

// visibility has the notes about a source that silently leaves entries out of its listings. The mirror cannot detect
// whether there are such entries.
type visibility struct {
	notes         []string // for the whole mirror
	withoutGroups []string // for each topic, while the mirror copies no group at all
}

// hiddenNote returns a note for visibility. format describes the hidden entries, with %s for the user.
func hiddenNote(format, user string) string {
	name := "the mirror's user"
	if user != "" {
		name = "user " + user
	}
	return "the source hides " + fmt.Sprintf(format, name) + ", and they are not copied"
}

// ownDialer connects to the mirror's own server.
type ownDialer func(context.Context) (*trunkline.Client, error)

// openSource connects to the source. It is the only function that distinguishes the kinds of sources. fail is called if
// the connection becomes unusable.
func openSource(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer, dialOwn ownDialer, fail func(error)) (source, error) {
	switch {
	case c.NATS != "":
		return openJetStream(ctx, c, dialer, fail)
	case c.Trunkline != "":
		return newTrunklineSource(c, dialer, dialOwn), nil
	}
	return openKafka(ctx, c, dialer)
}

// sourceTopic is a topic or stream as one check has found it.
type sourceTopic struct {
	id        string // see mirroring.State.Source; may be empty with err
	err       error  // why it cannot be copied; a refusal unless a retry may help
	logs      []sourceLog
	settings  setting.Topic
	rules     topicRules // may be nil with err
	notes     []string   // about settings that the copy does not honour
	localKeys []string   // the source's settings for replication and tiering, which each cluster chooses for itself

	isTrunkline  bool  // it is from a Trunkline, but is read with another protocol
	createsEarly bool  // the copy is created although some logs have an error
	holdsStart   bool  // a copy with records is trimmed only up to copiedLog.released
	isFinal      bool  // the source has confirmed that it accepts no more records
	isNotCopied  bool  // this cluster is the primary
	whyOther     error // replaces errRecreated, unless it is nil

	// These texts replace the usual reason for which a promotion waits, unless they are empty.
	whyWithheld string // why the last records cannot be read yet
	whyGrowing  string // why the topic never stops growing
}

// sourceLog has the offsets [start, end).
type sourceLog struct {
	start, end    record.Offset
	firstLive     record.Offset // the source has removed all messages below it; it may be less than start
	hasLostStart  bool          // files are missing, so start is no decision to delete records
	withheld      record.Offset // further offsets, which cannot be read yet
	leader, epoch int32         // 0 if the source has none; the epoch is -1 if it is unknown
	err           error         // why the offsets are unknown
}

// refusal is the reason why a topic gets no copy.
type refusal struct {
	error
	needsOtherProtocol bool
	stop               error // the stopError for a topic that has a copy already; nil: that copy waits
}
