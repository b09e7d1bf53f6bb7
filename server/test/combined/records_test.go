package combined

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// shape is a kind of record.
type shape struct {
	name  string
	fits  func(*kind, *writer) bool // nil: all
	apply func(*call, *draft)
}

func (s *shape) suits(k *kind, w *writer) bool { return s.fits == nil || s.fits(k, w) }

// draft is a record before it is sent.
type draft struct {
	model.Write
	number        int    // for the choices of its shape
	copiedSubject string // sent as the header Nats-Subject
	codec         record.Codec
}

var ordinary = &shape{name: "ordinary", apply: func(*call, *draft) {}}

// sizeLimit is the message.bytes of a topic that gets records of that size. It is low, because each reader gets them.
const sizeLimit = 48 << 10

var atSizeLimit = &shape{
	name: "at the size limit",
	fits: func(_ *kind, w *writer) bool { return w.timestamps && !w.batches }, // the other writers add headers or framing
	apply: func(_ *call, d *draft) {
		size := sizeLimit - len(d.Key)
		for name, value := range d.Headers {
			size -= len(name) + len(value)
		}
		d.Value = noise(d.ID, size)
	},
}

var shapes = []*shape{
	ordinary,
	{name: "binary", apply: func(_ *call, d *draft) { d.Value = append(noise(d.ID, 40), "\r\n\x00\xff"...) }},
	{name: "binary header", fits: inBatches, apply: func(_ *call, d *draft) {
		d.Headers["Number"] = string([]byte{0, 0, 0, byte(d.number % 16)})
	}},
	{name: "null", apply: func(_ *call, d *draft) { d.Value = nil }},
	{name: "empty", apply: func(_ *call, d *draft) { d.Value = []byte{} }},
	{name: "large", apply: func(c *call, d *draft) {
		d.Value = noise(d.ID, 10_000)
		if d.number%16 == 0 && c.topic.sizeLimit == 0 { // rarely, because each reader gets it
			d.Value = noise(d.ID, 150_000)
		}
	}},
	atSizeLimit,
	{name: "compressed", fits: inBatches, apply: func(c *call, d *draft) {
		d.Value = bytes.Repeat(d.Value, 50)
		d.codec = record.Codec(1 + c.number%4)
	}},
	{name: "old timestamp", fits: withTimestamps, apply: func(_ *call, d *draft) {
		d.Timestamp = time.Now().AddDate(-1, 0, 0).UnixMilli()
	}},
	{name: "future timestamp", fits: withTimestamps, apply: func(_ *call, d *draft) {
		d.Timestamp = time.Now().AddDate(1, 0, 0).UnixMilli()
	}},
	{name: "microseconds", fits: inBatches, apply: func(_ *call, d *draft) { d.Timestamp = time.Now().UnixMicro() }},
	{name: "copied headers", apply: copyHeaders},
	{name: "key of another subject", fits: withFreeKeys, apply: func(c *call, d *draft) {
		if c.topic.count > 1 { // the key would choose another partition
			return
		}
		d.Key = c.topic.prefix + keys[c.number%len(keys)]
		d.Contained = !c.may(mayProduce)
	}},
	{name: "expiring", fits: asBucketClient, apply: func(_ *call, d *draft) {
		d.Headers["Nats-TTL"] = "2s"
		d.Expires = true
	}},
	{name: "rollup", fits: asBucketClient, apply: func(c *call, d *draft) {
		d.Headers["Nats-Rollup"] = "all"
		d.Rollup = true
		d.Contained = !c.may(mayDelete)
	}},
}

func inBatches(_ *kind, w *writer) bool      { return w.batches }
func withTimestamps(_ *kind, w *writer) bool { return w.timestamps }
func withFreeKeys(k *kind, w *writer) bool   { return w.bySubject && k.subjects && !k.bucket }
func asBucketClient(k *kind, w *writer) bool { return w.bySubject && k.bucket }

// keys are the last tokens of all keys and subjects. They are few, so that records replace each other.
var keys = []string{"a", "b", "c"}

const (
	idHeader      = "Id" // identifies a record, also one without a value
	subjectHeader = "Nats-Subject"
)

// withSubject is the cause of a record whose writer has copied the header Nats-Subject.
const withSubject = "copied subject"

func noise(seed, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(data) // cannot fail
	return data
}

// copyHeaders acts as a program that reads a record and writes a result with the same headers.
func copyHeaders(c *call, d *draft) {
	source := c.asAdmin(c.other)
	defer source.close()
	records, _ := source.get(c.other.name + "@-1") // without a record there is nothing to copy
	// A record with the subject of a schedule would cancel it.
	if len(records) == 0 || strings.Contains(records[0].Subject, scheduleToken) {
		c.shape = ordinary // the step does not count for this row
		return
	}
	d.Headers["Trace"] = records[0].Headers["Trace"]
	d.copiedSubject = records[0].Subject
	if d.copiedSubject != "" {
		d.Causes = append(d.Causes, withSubject)
	}
}

// newDraft returns the record with an index in its batch.
func (c *call) newDraft(index int) *draft {
	c.lastID++
	d := &draft{number: c.number + index}
	d.ID = c.lastID
	d.Key = c.topic.prefix + c.key
	d.Value = fmt.Append(nil, "value ", d.ID)
	d.Headers = map[string]string{idHeader: strconv.Itoa(d.ID), "Trace": fmt.Sprint("trace ", d.ID)}
	d.Causes = []string{c.action.name, c.shape.name}
	c.shape.apply(c, d)
	switch w := c.action.writer; {
	case !c.topic.kind.subjects:
	case w.bySubject || w.success == model.Queued:
		d.Subject = c.topic.prefix + c.key
	case hasCleaner(c.topic.kind):
		d.Subject = d.Key
	case strings.HasPrefix(d.copiedSubject, c.topic.prefix):
		d.Subject = d.copiedSubject
	}
	return d
}

// sentHeaders returns the headers, without those that stand for fields of the record.
func (d *draft) sentHeaders() map[string]string {
	headers := maps.Clone(d.Headers)
	if d.copiedSubject != "" {
		headers[subjectHeader] = d.copiedSubject
	}
	return headers
}
