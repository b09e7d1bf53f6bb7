package combined

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// writer is a way to publish.
type writer struct {
	send       func(*call, []*draft) (firstOffset int64, _ error)
	success    model.Outcome // what an answer without an error promises
	batches    bool          // it sends several records at once, in Kafka's format
	timestamps bool          // it can set the timestamp
	bySubject  bool          // it publishes to a subject if the topic records some
	idempotent bool          // it sends the same records again after an unknown outcome
	atomic     bool          // it sends several records, of which all or none are stored
}

// The writers of transactions, whose rows send the records themselves.
var (
	staging   = writer{timestamps: true, bySubject: true}
	producing = writer{timestamps: true, batches: true}
)

var writers = []*action{
	writing("text publish", writer{send: publishText, success: model.Acked, timestamps: true, bySubject: true}),
	writing("text produce", writer{send: produceText, success: model.Acked, timestamps: true, batches: true}),
	writing("JetStream publish", writer{send: publishJetStream, success: model.Acked, bySubject: true}),
	writing("JetStream publish with id", writer{send: publishJetStream, success: model.Acked, bySubject: true, idempotent: true}),
	writing("Kafka produce", writer{send: produceKafka(-1), success: model.Acked, timestamps: true, batches: true}),
	writing("Kafka idempotent", writer{send: produceKafka(-1), success: model.Acked, timestamps: true, batches: true, idempotent: true}),
	writing("Kafka acks=1", writer{send: produceKafka(1), success: model.Unknown, timestamps: true, batches: true}),
	writing("HTTP post", writer{send: postHTTP, success: model.Acked, timestamps: true}),
	writing("HTTP lines", writer{send: postLines, success: model.Acked}),
	writing("WebSocket publish", writer{send: publishOverWebSocket, success: model.Acked, timestamps: true, bySubject: true}),
	{name: "import", run: write, parts: withImport, writer: &writer{send: publishAtNATS, success: model.Queued}},
	{
		name: "schedule", run: write, fits: hasSchedules, needs: mayProduce, survives: oneBroker | metadata,
		writer: &writer{send: publishSchedule, success: model.Queued},
	},
	{
		name: "produce and read at a follower", run: writeAndReadAtFollower, fits: isReplicated, brokers: 3,
		writer: &writer{send: produceKafka(-1), success: model.Acked, timestamps: true, batches: true},
	},
	expecting("conditional publish", 0, model.Acked),
	expecting("conditional publish that fails", 1_000_000, model.Refused),
	batching("atomic batch", publishAtomically, model.Acked),
	batching("atomic batch with a gap", publishWithGap, model.Refused),
	transacting(staging, action{name: "text commit", run: commitInText}),
	transacting(staging, action{name: "text abort", run: abortInText}),
	transacting(staging, action{name: "text commit without answer", run: disconnectInText}),
	transacting(staging, action{name: "text commit with position", run: advanceInText, narrow: true, needs: mayConsume, companion: "text commit"}),
	transacting(staging, action{name: "text commit with acks", run: workInText, needs: mayConsume, parts: withWorkers, companion: "text commit"}),
	transacting(producing, action{name: "Kafka commit", run: inKafka((*kafkaProducer).commit)}),
	transacting(producing, action{name: "Kafka abort", run: inKafka((*kafkaProducer).abort)}),
	transacting(producing, action{name: "open Kafka transaction", run: inKafka((*kafkaProducer).leave), companion: "resume a transaction"}),
	transacting(producing, action{name: "fenced Kafka commit", run: inKafka((*kafkaProducer).outlive)}),
	transacting(producing, action{name: "late Kafka commit", run: inKafka((*kafkaProducer).repeatLate)}),
	transacting(producing, action{
		name: "Kafka commit with position", run: inKafka((*kafkaProducer).advanceGroup), narrow: true,
		needs: mayConsume, companion: "Kafka commit",
	}),
}

func batching(name string, send func(*call, []*draft) (int64, error), success model.Outcome) *action {
	a := writing(name, writer{send: send, success: success, bySubject: true, atomic: true})
	a.fits = isStream
	return a
}

func writing(name string, w writer) *action {
	return &action{name: name, run: write, writer: &w, needs: mayProduce, survives: oneBroker | metadata}
}

// newDrafts returns the records of one request.
func (c *call) newDrafts() []*draft {
	w := c.action.writer
	drafts := []*draft{c.newDraft(0)}
	hasSeveral := w.batches || w.atomic && !drafts[0].Rollup // a rollup cannot remove a part of its batch
	for hasSeveral && len(drafts) <= c.number%3 {
		drafts = append(drafts, c.newDraft(len(drafts)))
	}
	return drafts
}

// write sends new records, and passes their outcome to the model.
func write(c *call) error {
	w := c.action.writer
	drafts := c.newDrafts()
	began := time.Now()
	offset, err := w.send(c, drafts)
	refused := isRefusal(err) // the refusal of a retry would not settle the first attempt
	for retries := 0; w.idempotent && err != nil && !refused && retries < 2; retries++ {
		c.useNextBroker()
		offset, err = w.send(c, drafts)
	}
	outcome := model.Unknown
	switch {
	case err == nil:
		outcome = w.success
	case !c.isAllowed():
		outcome = model.Forbidden
	case refused:
		outcome = model.Refused
	}
	var shared *model.Transaction
	if w.atomic && outcome == model.Unknown {
		shared = new(model.Transaction)
		shared.Decide(outcome)
		shared.End()
	}
	for i, d := range drafts {
		d.Outcome = outcome
		d.Offset = offset + int64(i)
		if shared != nil {
			d.Transaction = shared
			d.Offset = model.NoOffset
		}
		// These are instructions to the server, which readers need not get.
		maps.DeleteFunc(d.Headers, func(name, _ string) bool { return strings.HasPrefix(name, "Nats-") })
		c.topic.Write(d.Write)
		c.notef("record %d", d.ID)
	}
	c.topic.Disturb(c.disturbances()...)
	c.notef("key %s", c.key)
	if outcome == model.Acked {
		c.notef("offset %d", offset)
	}
	if outcome == model.Acked && w.idempotent && !c.topic.kind.volatile {
		c.topic.repeatable = &idempotentWrite{step: c.step, producer: c.producer, drafts: drafts, began: began}
	}
	return drafts[0].excuse(err)
}

// idempotentWrite is an acknowledged request that has no effect if it is sent again.
type idempotentWrite struct {
	step
	producer *kmsg.InitProducerIDResponse
	drafts   []*draft
	began    time.Time
}

// repeatWrite sends the topic's last idempotent write again. It must get the same offset.
func repeatWrite(c *call) error {
	last := c.topic.repeatable
	if last == nil || time.Since(last.began) > time.Minute { // well within the window for duplicates
		return errNothingToDo
	}
	sender := &call{world: c.world, step: last.step, producer: last.producer}
	defer sender.close()
	sender.entry = c.entry
	c.topic.useKey(last.key)
	if !sender.isAllowed() { // only its user may use a producer id
		return errNothingToDo
	}
	c.notef("record %d", last.drafts[0].ID)
	offset, err := last.action.writer.send(sender, last.drafts)
	if first := last.drafts[0]; err == nil && offset != first.Offset {
		detail := fmt.Sprintf("record %d was acknowledged at the offsets %d and %d", first.ID, first.Offset, offset)
		c.report(c.topic, model.Violation{Symptom: model.Duplicated, Detail: detail})
	}
	return err
}

// excuse replaces the refusal of a record that would remove those of other users.
func (d *draft) excuse(err error) error {
	if d.Contained && err != nil && strings.Contains(err.Error(), "NOT_ALLOWED") {
		return errNothingToDo // the server may refuse such a record, or store it without its effect
	}
	return err
}

func publishText(c *call, drafts []*draft) (int64, error) {
	d := drafts[0]
	answer, err := c.text().ask(publication(cmp.Or(d.Subject, c.topic.name), textHeaders(d), d.Value))
	return offsetIn(answer.line), err
}

func produceText(c *call, drafts []*draft) (int64, error) {
	batch := encodeBatch(drafts)
	answer, err := c.text().ask(fmt.Sprintf("PRODUCE %s %d\r\n%s", c.topic.log(), len(batch), []byte(batch)))
	return offsetIn(answer.line), err
}

func publishJetStream(c *call, drafts []*draft) (int64, error) {
	d := drafts[0]
	headers := textHeaders(d)
	if c.action.writer.idempotent {
		headers["Nats-Msg-Id"] = strconv.Itoa(d.ID)
	}
	return c.library().publish(cmp.Or(d.Subject, c.topic.name), headers, d.Value)
}

// publishAtomically sends an atomic batch of JetStream.
func publishAtomically(c *call, drafts []*draft) (int64, error) { return c.sendAtomic(drafts, 0) }

// publishWithGap succeeds if its batch is refused for the missing message.
func publishWithGap(c *call, drafts []*draft) (int64, error) {
	_, err := c.sendAtomic(drafts, 1)
	return 0, ignore(err, batchIncomplete)
}

// sendAtomic skips some sequences before the last message.
func (c *call) sendAtomic(drafts []*draft, skipped int) (int64, error) {
	numbered := func(d *draft, sequence int) map[string]string {
		headers := textHeaders(d)
		headers["Nats-Batch-Id"] = strconv.Itoa(drafts[0].ID)
		headers["Nats-Batch-Sequence"] = strconv.Itoa(sequence)
		return headers
	}
	last := len(drafts) - 1
	for i, d := range drafts[:last] {
		c.library().send(publication(d.Subject, numbered(d, i+1), d.Value))
	}
	headers := numbered(drafts[last], len(drafts)+skipped)
	headers["Nats-Batch-Commit"] = "1"
	offset, err := c.library().publish(drafts[last].Subject, headers, drafts[last].Value)
	return offset - int64(last), err
}
