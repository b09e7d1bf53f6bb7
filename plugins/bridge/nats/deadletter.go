package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

// Headers of a dead letter, in addition to those of the message.
const (
	headerCause       = "Dead-Letter-Cause"
	headerSource      = "Dead-Letter-Source"
	headerBridge      = "Dead-Letter-Bridge"
	headerPart        = "Dead-Letter-Part"         // "2/3" in the second of three records of one message
	headerHeaderBytes = "Dead-Letter-Header-Bytes" // the value begins with a header block of this size
)

// permanentError is the reason why a message can never be copied.
type permanentError struct{ error }

func isPermanent(err error) bool {
	return err != nil && errors.As(err, new(permanentError))
}

// ownTopic returns the settings of the topics that a bridge keeps for itself. Their source may have no age limit.
// It names every setting, so that no default of the server deletes or refuses their records.
func ownTopic() trunkline.TopicConfig {
	settings := make(map[string]string)
	for _, s := range topicsetting.All() {
		if s.Default != "" {
			settings[s.Key] = s.Default
		}
	}
	settings["retention.time"] = "-1"
	return trunkline.TopicConfig{Partitions: 1, Settings: settings}
}

// deadLetters stores the messages that a session gives up. Only one goroutine at a time may use it.
type deadLetters struct {
	flow     *flow
	bridge   string
	topic    string
	client   *trunkline.Client
	producer *trunkline.Producer // nil before the first dead letter; it is closed with the client
}

func (b *Bridge) deadLetters(f *flow, client *trunkline.Client) *deadLetters {
	return &deadLetters{flow: f, bridge: b.config.Name, topic: b.config.DeadLetterTopic(), client: client}
}

// write stores a message and counts it as given up. source says where it came from.
func (d *deadLetters) write(ctx context.Context, m *trunkline.Message, source string, cause error) error {
	return d.report(source, cause, d.store(ctx, m, source, cause))
}

// report counts a message as given up, unless storing it has failed with err.
func (d *deadLetters) report(source string, cause, err error) error {
	if err != nil {
		return fmt.Errorf("%s cannot be copied: %v; store it in %s: %v", source, cause, d.topic, err) // not wrapped: this failure is not permanent
	}
	d.flow.givenUp.Add(1)
	d.flow.note(fmt.Errorf("%s was given up and stored in %s: %w", source, d.topic, cause))
	return nil
}

func (d *deadLetters) open(ctx context.Context) (*target, error) {
	config := ownTopic()
	config.Settings["message.bytes"] = strconv.Itoa(d.client.Info().MaxPayload)
	return openTopic(ctx, d.client, d.topic, config)
}

// prepare returns the records of a dead letter.
func (d *deadLetters) prepare(ctx context.Context, m *trunkline.Message, source string, cause error) ([]*trunkline.Message, error) {
	to, err := d.open(ctx)
	if err != nil {
		return nil, err
	}
	parts := split(m, []trunkline.Header{
		{Name: headerCause, Value: fmt.Appendf(nil, "%.300s", cause)}, {Name: headerSource, Value: fmt.Appendf(nil, "%.300s", source)},
		{Name: headerBridge, Value: []byte(d.bridge)},
	}, to.bytesMax)
	if parts == nil {
		return nil, fmt.Errorf("its message.bytes of %d leaves no room; raise it", to.bytesMax)
	}
	return parts, nil
}

func (d *deadLetters) store(ctx context.Context, m *trunkline.Message, source string, cause error) error {
	parts, err := d.prepare(ctx, m, source, cause)
	if err != nil {
		return err
	}
	if d.producer == nil {
		if d.producer, err = d.client.NewProducer(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	_, err = d.producer.ProduceAll(ctx, d.topic+"/0", parts...)
	return err
}

// split returns records of at most bytesMax that together contain a message, each with the added headers. It returns nil
// if the added headers alone are too large.
func split(m *trunkline.Message, added []trunkline.Header, bytesMax int) []*trunkline.Message {
	const partHeaderBytes = 64
	whole := trunkline.Message{Key: m.Key, Value: m.Value, Timestamp: m.Timestamp, Headers: slices.Concat(m.Headers, added)}
	hasTooManyHeaders := len(whole.Headers) >= record.HeadersMax // a part gets one more
	if bytesBound(&whole) <= bytesMax && !hasTooManyHeaders {
		return []*trunkline.Message{&whole}
	}
	if bytesBound(&whole)-len(m.Value) > bytesMax/2 || hasTooManyHeaders {
		block, _ := line.AppendHeaders(nil, toRecord(m), line.HeaderOptions{Library: true})
		whole.Headers = append(added, trunkline.Header{Name: headerHeaderBytes, Value: strconv.AppendInt(nil, int64(len(block)), 10)})
		path := headerOf(&trunkline.Record{Headers: m.Headers}, headerPath)
		hop := path[strings.LastIndexByte(path, ' ')+1:]
		if hop != "" && len(hop) < bytesMax/8 { // by this, the next session finds the letter
			whole.Headers = append(whole.Headers, trunkline.Header{Name: headerPath, Value: []byte(hop)})
		}
		whole.Key, whole.Value = nil, append(block, m.Value...)
	}
	room := bytesMax - (bytesBound(&whole) - len(whole.Value)) - partHeaderBytes
	if room <= 0 {
		return nil
	}
	var parts []*trunkline.Message
	count := (len(whole.Value) + room - 1) / room
	for value := range slices.Chunk(whole.Value, room) {
		part := whole
		part.Value = value
		part.Headers = append(slices.Clip(whole.Headers), trunkline.Header{Name: headerPart, Value: fmt.Appendf(nil, "%d/%d", len(parts)+1, count)})
		parts = append(parts, &part)
	}
	return parts
}

// isIncomplete reports whether a record is a part of a dead letter, and not the last one.
func isIncomplete(r *trunkline.Record) bool {
	number, count, _ := strings.Cut(headerOf(r, headerPart), "/")
	return number != count
}

// headerOf returns the value of a record's first header with this name, or "".
func headerOf(r *trunkline.Record, name string) string {
	for i := range r.Headers {
		if r.Headers[i].Name == name {
			return string(r.Headers[i].Value)
		}
	}
	return ""
}
