package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/recordsize"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// topicsMax limits the topics to which one session adds new ones. It is the default of topics.auto_create_max.
const topicsMax = 10000

// openTimeout is longer than a server delays its refusal to create a topic, so that the error has the reason.
const openTimeout = 2 * callTimeout

// target describes a topic to which the bridge writes.
type target struct {
	bytesMax    int  // of a batch
	singly      bool // only the server can choose the partition, so records are sent as HPUB
	appendTime  bool // records get the time of the server
	plan        plan.Plan
	partitioner string
	bucket      string // result of bucketPrefix
}

// openTopic describes a topic, and creates it if it does not exist. It returns a permanentError if no topic can have
// this name.
func openTopic(ctx context.Context, c *trunkline.Client, name string, config trunkline.TopicConfig) (*target, error) {
	if err := address.ValidPlainTopic(name); err != nil {
		return nil, permanentError{err}
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	m, err := c.Metadata(ctx, name)
	if err == nil && (m.Topics[0].Error == errcode.UnknownTopic || m.Topics[0].IsKept) {
		err = c.CreateTopic(ctx, name, config)
		if errors.Is(err, trunkline.ErrInvalid) || errors.Is(err, errcode.Of(errcode.NameCollision)) {
			return nil, permanentError{err}
		}
		if err == nil || errors.Is(err, trunkline.ErrExists) {
			m, err = c.Metadata(ctx, name)
		}
	}
	if err != nil {
		return nil, err
	}
	t := &m.Topics[0]
	switch {
	case t.Error != "":
		return nil, fmt.Errorf("topic %s is not available: %s", name, t.Error)
	case t.Plan == nil:
		return nil, fmt.Errorf("topic %s has no plan", name)
	case t.Live:
		return nil, permanentError{fmt.Errorf("%s is a live subject in the server's configuration", name)}
	}
	to := &target{bytesMax: c.Info().MaxPayload, singly: t.Plan.Kind == plan.KindCalled, appendTime: t.Settings["timestamps"] == "append"}
	to.plan = plan.Plan{Version: t.Plan.Version, Kind: t.Plan.Kind, Partitions: t.Plan.Partitions, Reorders: t.Plan.Reorders}
	to.bucket = bucketPrefix(name, t.Settings["subjects"])
	to.partitioner, _ = t.Settings["partitioner"].(string)
	if text, ok := t.Settings["message.bytes"].(json.Number); ok {
		if n, err := text.Int64(); err == nil {
			to.bytesMax = min(to.bytesMax, int(n))
		}
	}
	return to, nil
}

// bytesBound returns an upper bound for the size of a record, in a batch of its own or as HPUB.
func bytesBound(m *trunkline.Message) int {
	const recordOverhead, headerOverhead = 128, 10
	n := recordOverhead + len(m.Key)*4/3 + len(m.Value)
	for i := range m.Headers {
		n += len(m.Headers[i].Name) + len(m.Headers[i].Value) + headerOverhead
	}
	return n
}

func toRecord(m *trunkline.Message) *record.Record {
	r := &record.Record{Key: m.Key, Value: m.Value}
	for _, h := range m.Headers {
		r.Headers = append(r.Headers, record.Header{Key: []byte(h.Name), Value: h.Value})
	}
	return r
}

// size returns the bytes of a record as it is sent, or an upper bound that is within the topic's limit.
func (t *target) size(m *trunkline.Message) int {
	if n := bytesBound(m); n <= t.bytesMax || t.singly {
		return n
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(toRecord(m))
	return b.Size()
}

// targets are the topics of a session of an import. Only one goroutine at a time may use them.
type targets struct {
	client *trunkline.Client
	known  map[string]*target
}

// openTargets opens the topic fixed, unless it is empty because the topics depend on the messages.
func openTargets(ctx context.Context, c *trunkline.Client, fixed string) (*targets, error) {
	t := &targets{client: c, known: map[string]*target{}}
	if fixed == "" {
		return t, nil
	}
	var err error
	t.known[fixed], err = openTopic(ctx, c, fixed, trunkline.TopicConfig{})
	return t, err
}

// admit prepares a topic for a record, and the record for the topic. It returns a permanentError if the topic cannot
// store the record. To wait for the server's refusal would be too late, because later records are in flight by then.
// It also returns the topic for which a record is too large.
func (t *targets) admit(ctx context.Context, topic string, m *trunkline.Message) (*target, error) {
	to := t.known[topic]
	if to == nil && len(t.known) >= topicsMax && t.isMissing(ctx, topic) {
		return nil, permanentError{fmt.Errorf("topic %s does not exist, and the import has %d topics already", topic, len(t.known))}
	}
	if to == nil || to.size(m) > to.bytesMax { // the limit may have been raised
		var err error
		if to, err = openTopic(ctx, t.client, topic, trunkline.TopicConfig{}); err != nil {
			return nil, err
		}
		t.known[topic] = to
		n := to.size(m)
		fitsAlone := n <= to.bytesMax+recordsize.BatchExtraMax && recordsize.Imported(toRecord(m)) <= to.bytesMax
		if n > to.bytesMax && !fitsAlone {
			return to, permanentError{fmt.Errorf("it has %d bytes as a record, and topic %s allows %d (message.bytes, limits.payload)", n, topic, to.bytesMax)}
		}
	}
	if to.singly { // the server would apply the instructions that were meant for the message's own stream
		m.Headers = slices.DeleteFunc(m.Headers, func(h trunkline.Header) bool {
			return strings.HasPrefix(h.Name, natsPrefix) && h.Name != headerID && h.Name != headerSubject
		})
	}
	return to, nil
}

func (t *targets) isMissing(ctx context.Context, topic string) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	m, err := t.client.Metadata(ctx, topic)
	return err == nil && m.Topics[0].Error == errcode.UnknownTopic
}

// produce queues a record. It returns a permanentError if the record cannot be sent to this topic.
func produce(ctx context.Context, p *trunkline.Producer, topic string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
	err := p.Produce(ctx, topic, m, done)
	if err != nil && errors.Is(err, trunkline.ErrInvalid) {
		return permanentError{err}
	}
	return err
}

// produceAlone stores a record that exceeds the limits of a producer only because of the bridge's headers.
func produceAlone(ctx context.Context, c *trunkline.Client, topic string, m *trunkline.Message) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	var found answer.Located
	if err := ask(ctx, c, "LOCATE "+topic, fmt.Appendf(nil, "%d:%s", len(m.Key), m.Key), &found); err != nil {
		return err
	}
	if len(found.Partitions) != 1 {
		return errReplaced(topic)
	}
	r := toRecord(m)
	r.Timestamp = cmp.Or(m.Timestamp, time.Now()).UnixMilli()
	var b record.Builder
	b.Reset(nil)
	b.Append(r)
	_, err := c.ProduceBatches(ctx, fmt.Sprintf("%s/%d", topic, found.Partitions[0]), b.Finish(0, -1))
	if errors.Is(err, trunkline.ErrTooLarge) || errors.Is(err, trunkline.ErrInvalid) {
		return permanentError{err}
	}
	return err
}
