package combined

import (
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

const anyOutage = oneBroker | metadata | noSpace

var readers = []*action{
	{name: "text get", run: read, list: getText, needs: mayConsume, survives: anyOutage},
	{name: "text fetch", run: read, list: fetchText, needs: mayConsume, survives: anyOutage},
	{name: "text fetch from earliest", run: read, list: fetchEarliest, needs: mayConsume, survives: anyOutage},
	{name: "Kafka fetch", run: read, list: fetchKafka, needs: mayConsume, survives: anyOutage},
	{name: "Kafka fetch in a rack", run: read, list: fetchInAnyRack, needs: mayConsume, survives: anyOutage},
	{name: "HTTP get", run: read, list: getHTTP, narrow: true, needs: mayConsume, survives: anyOutage},
	{name: "JetStream get", run: read, list: getJetStream, narrow: true, needs: mayConsume, survives: oneBroker | noSpace},
	{name: "JetStream consumer", run: read, list: consumeJetStream, narrow: true, fits: allowsGroups, needs: mayConsume, survives: oneBroker | noSpace},
	{name: "bucket get", run: getKeys, fits: isBucket, needs: mayConsume, survives: oneBroker | noSpace},
	{name: "bucket list", run: listKeys, fits: isBucket, needs: mayConsume, survives: anyOutage},
	{name: "WebSocket fetch", run: read, list: fetchOverWebSocket, needs: mayConsume, survives: anyOutage},
	{name: "text group", run: commitText, narrow: true, fits: allowsGroups, needs: mayConsume, survives: oneBroker},
	{name: "mixed group", run: commitMixed, narrow: true, fits: allowsGroups, needs: mayConsume},
	{name: "Kafka group", run: commitKafka, fits: allowsGroups, needs: mayConsume, survives: oneBroker},
	{name: "worker", run: work, finish: finishWork, parts: withWorkers, needs: mayConsume, survives: oneBroker},
	{name: "failing worker", run: giveUp, parts: withWorkers, needs: mayConsume, survives: oneBroker},
	{name: "share worker", run: workInShareGroup, parts: withWorkers, needs: mayConsume, companion: "worker"},
	{name: "slow worker", run: workSlowly, parts: withWorkers, needs: mayConsume, companion: "share worker"},
	{name: "share group", run: acceptSome, finish: finishShareGroup, fits: allowsGroups, parts: withShareGroup},
	{name: "second queue", run: declareSecondQueue, fits: allowsGroups},
	{name: "pending counts", run: checkPendingCounts, parts: withWorkers, companion: "worker"},
	{name: "doctor", run: checkDiagnosis, global: true},
	exporting("export", "first", withExport),
	exporting("second export", "second", withSecondExport),
}

// read passes all records of the topic to the model.
func read(c *call) error {
	records, err := c.action.list(c)
	if err != nil {
		return err
	}
	c.notef("records %v", model.IDs(records))
	c.topic.Read(records)
	return nil
}

func getText(c *call) ([]model.Record, error) { return c.get(c.topic.log()) }

// allRecords is more than any topic of a scenario has.
const allRecords = 10_000

func (c *call) get(address string) ([]model.Record, error) { return c.getSome(address, allRecords) }

func (c *call) getSome(address string, count int) ([]model.Record, error) {
	answer, err := c.text().ask(fmt.Sprint("GET ", address, " ", count))
	var records []model.Record
	for _, f := range answer.parts {
		records = append(records, decodeText(offsetIn(f.line), f.header, f.body))
	}
	return records, err
}

func fetchText(c *call) ([]model.Record, error) {
	start, err := c.logStart()
	if err != nil {
		return nil, err
	}
	return c.fetch(fmt.Sprint(start))
}

func (c *call) logStart() (int64, error) {
	var offsets struct {
		Partitions [1]struct {
			Start int64 `json:"log_start"`
			Error string
		}
	}
	if err := c.query("OFFSETS "+c.topic.log(), &offsets); err != nil {
		return 0, err
	}
	only := offsets.Partitions[0]
	if only.Start < 0 { // as a position, it would mean the last record
		return 0, &answerError{code: only.Error, text: "the start of the log is unknown", definite: true}
	}
	return only.Start, nil
}

// logEnd returns the next offset of the partition in use.
func (w *world) logEnd(t *topic) int64 {
	var offsets struct{ Partitions [1]struct{ Offset int64 } }
	w.insist(t, "read the end of the log", func(c *call) error { return c.query("OFFSETS "+t.log()+"@latest", &offsets) })
	return offsets.Partitions[0].Offset
}

func fetchEarliest(c *call) ([]model.Record, error) { return c.fetch("earliest") }

func (c *call) fetch(position string) ([]model.Record, error) {
	var log batchReader
	for ; ; position = fmt.Sprint(log.next) {
		answer, err := c.text().ask(fmt.Sprintf("FETCH %s@%s", c.topic.log(), position))
		if err != nil || len(answer.parts) == 0 {
			return log.records, err
		}
		for _, f := range answer.parts {
			if f.word(0) != "BATCH" {
				return nil, fmt.Errorf("FETCH: %s", f.line)
			}
			log.next = max(log.next, number(f.word(3))) // the start of the log
			if err := log.add(f.body); err != nil {
				return nil, err
			}
		}
	}
}

func getJetStream(c *call) ([]model.Record, error) {
	if err := c.refreshModel(); err != nil {
		return nil, err
	}
	return c.library().messages(c.topic.name, ">", nil)
}

// consumeJetStream reads with a consumer in memory, as libraries do to list or watch a bucket.
func consumeJetStream(c *call) ([]model.Record, error) {
	config := object{"ack_policy": "none", "mem_storage": true, "inactive_threshold": 3 * time.Second}
	var consumer struct{ Name string }
	err := c.api("CONSUMER.CREATE."+c.topic.name, object{"stream_name": c.topic.name, "config": config}, &consumer)
	if err != nil {
		return nil, err
	}
	var records []model.Record
	for {
		messages, err := c.library().pull(c.topic.name, consumer.Name, 1000)
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			records = append(records, m.Record)
		}
		var info struct {
			Pending   int `json:"num_pending"`
			Delivered struct {
				Count int `json:"consumer_seq"`
			}
		}
		err = c.api("CONSUMER.INFO."+c.topic.name+"."+consumer.Name, nil, &info)
		switch {
		case err != nil:
			return nil, err
		case info.Delivered.Count != len(records):
			return nil, fmt.Errorf("%d of %d deliveries have arrived", len(records), info.Delivered.Count)
		case info.Pending == 0:
			return records, nil
		case len(messages) == 0:
			return nil, fmt.Errorf("%d messages are pending, but none arrives", info.Pending)
		}
	}
}

func getKeys(c *call) error {
	if err := c.refreshModel(); err != nil {
		return err
	}
	for _, key := range keys {
		found, err := c.library().message(c.topic.name, object{"last_by_subj": c.topic.prefix + key})
		if err != nil {
			return err
		}
		c.topic.ReadNewest(c.topic.prefix+key, found)
	}
	return nil
}

// listKeys checks that the list has the newest revision of each key.
func listKeys(c *call) error {
	if err := c.refreshModel(); err != nil {
		return err
	}
	var page answer.Entries
	if err := c.query("BUCKET KEYS "+strings.TrimPrefix(c.topic.name, "KV_"), &page); err != nil {
		return err
	}
	for _, key := range keys {
		newest := int64(model.NoOffset)
		for _, e := range page.Entries {
			if e.Key == key {
				newest = int64(e.Revision) - 1
			}
		}
		c.topic.ReadNewestOffset(c.topic.prefix+key, newest)
	}
	return nil
}

// refreshModel reads the log, so that a lost record is reported as that, and not by its consequences.
func (c *call) refreshModel() error {
	records, err := getText(c)
	if err != nil {
		return err
	}
	row := c.row
	c.row = "audit" // what this read shows is no fault of the step's reader
	c.topic.Read(records)
	c.collect(c.topic)
	c.row = row
	return nil
}
