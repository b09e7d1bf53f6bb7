package streams

import (
	"cmp"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// MirroredStream is the stream of another server, in the form in which a topic stores it.
type MirroredStream struct {
	Settings setting.Topic // without replicas, which the local cluster chooses
	stored   storedStream
	// hasOnlyRetention is set if the source applies its max_age and max_bytes as topic settings, and not as stream limits.
	hasOnlyRetention bool
}

// StreamSource has what a stream's configuration does not say about the stream.
type StreamSource struct {
	Created    time.Time
	MaxPayload int64          // of its server
	Details    *SourceDetails // nil unless the server is a Trunkline that reports them
}

// MirrorStream converts the configuration of another server's stream, or returns why a mirror cannot copy that stream.
func MirrorStream(c StreamConfig, from StreamSource) (*MirroredStream, *Fault) {
	c.setDefaults()
	maps.DeleteFunc(c.Metadata, isServerMetadata)
	switch {
	case c.AllowSchedules:
		return nil, Refused("mirroring a stream with schedules (allow_msg_schedules) is",
			"publish its schedules again, or use a backup between Trunkline clusters")
	case c.partitions() > 1:
		return nil, Refused("mirroring a stream with several partitions is", "use trunkline backup")
	}
	if fault := c.check(); fault != nil {
		return nil, fault
	}
	stream := &MirroredStream{stored: storedStream{Created: from.Created.UTC(), Config: c}}
	for _, s := range c.Sources {
		stream.stored.Migrated = append(stream.stored.Migrated, s.Key())
	}
	if from.Details == nil && from.MaxPayload > int64(setting.Defaults().MessageBytes) {
		stream.stored.SourceMsgSize = from.MaxPayload
	}
	c.Replicas = 1
	if c.MaxMsgSize <= 0 {
		c.MaxMsgSize = stream.stored.SourceMsgSize
	}
	r, err := request.ParseCreateTopic(c.Name, c.settings())
	stream.Settings = r.Set
	if err != nil || from.Details == nil {
		return stream, faultOf(err)
	}
	return stream, stream.applyDetails(from.Details)
}

// applyDetails separates the stream's own configuration from its topic settings, which JetStream's API reports as one.
func (m *MirroredStream) applyDetails(d *SourceDetails) *Fault {
	var source storedStream
	if err := json.Unmarshal(d.Stored, &source); err != nil {
		return InvalidJSON(err)
	}
	m.stored.Config = source.Config
	m.stored.SourceMsgSize = source.SourceMsgSize
	m.hasOnlyRetention = source.Exact == "" || source.ByDeletion
	for _, key := range []string{"duplicate.window", "kafka", "message.bytes", "segment.bytes", "segment.time", "timestamps"} {
		if value, ok := d.Settings[key]; ok {
			if err := m.Settings.Set(key, value); err != nil {
				return faultOf(err)
			}
		}
	}
	return nil
}

// isServerMetadata reports whether nats-server has added an entry. Applications do not send such entries.
func isServerMetadata(key, _ string) bool { return strings.HasPrefix(key, "_nats.") }

// WantsExact reports whether the configuration alone makes the stream exact.
func (m *MirroredStream) WantsExact() bool {
	c := m.stored.Config
	if m.hasOnlyRetention && !c.needsExact() {
		c.MaxAge = 0
		c.MaxBytes = -1
	}
	return c.removes()
}

// Retention returns the retention policy.
func (m *MirroredStream) Retention() catalog.Retention {
	return catalog.Retention(m.stored.Config.Retention)
}

// IsLog reports whether readers expect all messages, unlike in a queue or a key-value store.
func (m *MirroredStream) IsLog() bool {
	c := &m.stored.Config
	return c.Retention == retentionLimits && c.MaxMsgsPer <= 0 && !c.AllowRollup
}

// Encode returns the value for catalog.Topic.Stream.
func (m *MirroredStream) Encode(exact setting.Exactness) json.RawMessage {
	stream := m.stored
	stream.Exact = exact
	stream.ByDeletion = exact != "" && !m.WantsExact()
	return stream.encode()
}

// SourceEnds are the ends of the stream of another server's consumer.
type SourceEnds struct {
	Now        record.Offset
	AtCreation record.Offset // of a consumer with last_per_subject; 0: the consumer skips no message
}

// MirrorConsumer converts the configuration of another server's consumer to a group without positions.
func MirrorConsumer(stream string, c ConsumerConfig, created time.Time, ends SourceEnds) (backup.Group, *Fault) {
	c.Name = cmp.Or(c.Name, c.Durable)
	c.setDefaults()
	maps.DeleteFunc(c.Metadata, isServerMetadata)
	set := c.settings()
	if fault := cmp.Or(checkName(stream, c.Name), c.check(), faultOf(set.CheckStorable())); fault != nil {
		return backup.Group{}, fault
	}
	consumer := storedConsumer{Created: created.UTC(), Config: c}
	if start := record.Offset(c.start().N); c.DeliverPolicy == deliverSequence && start > ends.Now {
		consumer.Skip = group.Range{To: start}
	}
	if ends.AtCreation > 0 {
		consumer.Ends = []record.Offset{ends.AtCreation}
	}
	// Package coordinator reads the mark. It is no part of storedConsumer, so that a local change removes it.
	marked := struct {
		storedConsumer
		Mirrored bool `json:"mirrored"`
	}{consumer, true}
	text, _ := json.Marshal(marked) // cannot fail for fields of these types
	g := backup.Group{Name: group.QueueName(stream, c.Name), Settings: set.Text(), Consumer: text}
	const otherFieldsBytes = 1 << 10
	if stored, _ := json.Marshal(g); len(stored)+otherFieldsBytes > metadata.ValueBytesMax {
		return backup.Group{}, Refused("a consumer with so many filters and so much metadata is", "shorten them at the source")
	}
	return g, nil
}
