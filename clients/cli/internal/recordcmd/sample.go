package recordcmd

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
)

// These limit the records from which pub learns how the application encodes its keys and values.
const (
	samplePartitions = 4
	sampleDepth      = 5
	sampleDepthMax   = 1000 // if the newest records are tombstones
	sampleTime       = 2 * time.Second
)

// readRecent yields the last depth records of each partition, and at most count in total. It ignores errors, because the
// topic may be new, and publishing needs no permission to read.
func readRecent(ctx context.Context, c *trunkline.Client, topic string, depth, count int) iter.Seq[*trunkline.Record] {
	return func(yield func(*trunkline.Record) bool) {
		ctx, cancel := context.WithTimeout(ctx, sampleTime)
		defer cancel()
		reading, err := c.Get(ctx, fmt.Sprintf("%s@-%d", topic, depth), count)
		if err != nil {
			return
		}
		defer reading.Close()
		for r, err := range reading.Messages(ctx) {
			if err == nil && !yield(r) {
				return
			}
		}
	}
}

// sample learns from the last records of a few partitions, if the command needs that.
func (e *encoding) sample(ctx context.Context, c *trunkline.Client) {
	if e.key.registry == nil && !e.value.needsMessage() && !e.mayLackSchema {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*sampleTime)
	defer cancel()
	for _, depth := range []int{sampleDepth, sampleDepthMax} {
		hasValues := false
		for r := range readRecent(ctx, c, e.topic, depth, depth*samplePartitions) {
			whole := withSchemaHeaders(r, nil)
			value := schema.ValueOf(&whole)
			e.key.observe(ctx, schema.KeyOf(&whole), r.Timestamp)
			e.value.observe(ctx, value, r.Timestamp)
			e.topicHasSchemas = e.topicHasSchemas || value.HasSchema()
			hasValues = hasValues || r.Value != nil
		}
		if hasValues || !e.value.needsMessage() {
			return
		}
	}
}

// needsMessage reports whether the schema is Protobuf, and no flag names its message.
func (f *schemaFlags) needsMessage() bool {
	return f.registry != nil && f.choice.Message == "" && f.first.IsProtobuf()
}

// observe takes the key or value of a recent record.
func (f *schemaFlags) observe(ctx context.Context, part schema.Part, at time.Time) {
	if f.registry == nil {
		return
	}
	decoded := f.registry.Show(ctx, part, nil)
	if decoded.Message != "" && !slices.Contains(f.recent.messages, decoded.Message) {
		f.recent.messages = append(f.recent.messages, decoded.Message)
	}
	if decoded.JSON != nil && !at.Before(f.recent.time) {
		f.recent.newest = decoded
		f.recent.time = at
	}
}

// recentParts describes the keys or values of the destination's last records.
type recentParts struct {
	newest   recordjson.Decoded // may be zero
	time     time.Time
	messages []string        // their Protobuf messages
	encoder  *schema.Encoder // for the message of newest; nil until it is needed
}

// encodeAsRecent encodes JSON for which nothing names a Protobuf message. It tries the message of the newest record and
// the schema's first message. It prefers the first message only if recent records have it too.
func (f *schemaFlags) encodeAsRecent(text []byte, model recordjson.Decoded) (*schema.Encoder, schema.Encoded, error) {
	if f.recent.encoder == nil {
		choice := f.choice
		choice.Message = f.recent.newest.Message
		found, err := f.encoder(choice)
		if schema.IsTemporary(err) {
			return nil, schema.Encoded{}, err
		}
		f.recent.encoder = cmp.Or(found, f.first) // the schema may lack that message
	}
	encoder, other := f.recent.encoder, f.first
	if slices.Contains(f.recent.messages, f.first.Name()) {
		encoder, other = other, encoder
	}
	encoded, err := encoder.EncodeLike(text, model, nil)
	if err != nil {
		var unfit error
		encoder = other
		encoded, unfit = encoder.EncodeLike(text, model, nil)
		if unfit != nil {
			return nil, encoded, err
		}
	}
	if len(f.recent.messages) > 1 || f.recent.messages[0] != encoder.Name() {
		f.guessed = encoder.Name()
	}
	return encoder, encoded, nil
}

// noteSchemas reports records that may have another type than the user has meant.
func (e *encoding) noteSchemas(sh *shell.Shell) {
	for _, f := range []*schemaFlags{&e.key, &e.value} {
		if f.guessed != "" {
			warn(sh, fmt.Sprintf("a %s was encoded as %s, and recent records have %s; choose the message with --%s-message",
				f.part, f.guessed, strings.Join(f.recent.messages, " and "), f.flag))
		}
	}
	if e.lacksSchema {
		warn(sh, "the JSON was not encoded, although recent records of the topic have a schema; to encode it, add --schema SUBJECT")
	}
	if e.nulled > 0 {
		warn(sh, fmt.Sprintf("%d of the lines are tombstones, because their value is null; their other forms of the value were ignored", e.nulled))
	}
}

// noteKeys reports keys that may not replace the records that the user has meant.
func (e *encoding) noteKeys(sh *shell.Shell) {
	const uncertain = "your application may write other bytes for the same key, because %s; " +
		"to replace or delete a record, publish its line of get --json with --records"
	if e.key.changed > 0 {
		sh.Note("the bytes of the key have changed in %d of the records, so partitioning and compaction treat it as another key", e.key.changed)
	}
	if e.key.isUnlike {
		sh.Note(uncertain, "a recent key of the topic has another schema, or names its schema in another place")
	} else if e.key.doubt != "" {
		sh.Note(uncertain, "serializers differ in "+e.key.doubt)
	}
}
