package combined

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"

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
}

var writers = []*action{
	writing("text publish", writer{send: publishText, success: model.Acked, timestamps: true, bySubject: true}),
	writing("text produce", writer{send: produceText, success: model.Acked, timestamps: true, batches: true}),
	writing("JetStream publish", writer{send: publishJetStream, success: model.Acked, bySubject: true}),
	writing("JetStream publish with id", writer{send: publishJetStream, success: model.Acked, bySubject: true, idempotent: true}),
	writing("Kafka produce", writer{send: produceKafka(-1), success: model.Acked, timestamps: true, batches: true}),
	writing("Kafka idempotent", writer{send: produceKafka(-1), success: model.Acked, timestamps: true, batches: true, idempotent: true}),
	writing("Kafka acks=1", writer{send: produceKafka(1), success: model.Unknown, timestamps: true, batches: true}),
	writing("HTTP post", writer{send: postHTTP, success: model.Acked, timestamps: true}),
	{name: "import", run: write, parts: withImport, writer: &writer{send: publishAtNATS, success: model.Queued}},
}

func writing(name string, w writer) *action {
	return &action{name: name, run: write, writer: &w, needs: mayProduce, survives: oneBroker | metadata}
}

// write sends new records, and passes their outcome to the model.
func write(c *call) error {
	w := c.action.writer
	drafts := []*draft{c.newDraft(0)}
	for w.batches && len(drafts) <= c.number%3 {
		drafts = append(drafts, c.newDraft(len(drafts)))
	}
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
	for i, d := range drafts {
		d.Outcome = outcome
		d.Offset = offset + int64(i)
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
	if drafts[0].Contained && err != nil && strings.Contains(err.Error(), "NOT_ALLOWED") {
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
	answer, err := c.text().ask(fmt.Sprintf("PRODUCE %s/0 %d\r\n%s", c.topic.name, len(batch), []byte(batch)))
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
