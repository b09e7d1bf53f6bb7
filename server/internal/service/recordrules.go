package service

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// This file has the rules for the keys, headers and timestamps of new records, for all protocols. A record needs a
// permission check of its own only if it can remove or schedule the records of other subjects.

// checkRecord refuses a record that its topic does not accept, or whose effect the client may not cause.
func (c *Caller) checkRecord(t *broker.Topic, r *record.Record, nowMS int64) *errcode.Error {
	if r.Key == nil && t.Set.IsCompacted() {
		return setting.KeyRequired(t.Meta.Name)
	}
	if concernsSchedules(t, r) {
		if err := c.checkSchedule(t, r, nowMS); err != nil {
			return err
		}
	}
	if t.Set.Stream.Config.Rollups && limits.RollsUpOthers(r) {
		if err := c.Authorize(Delete, Topic(t.Meta.Name)); err != nil {
			return err
		}
	}
	return t.Set.CheckTimestamp(r.Timestamp, nowMS)
}

// authorizeKey checks the key of a record for a recorded subject. Compaction removes the earlier records with this key:
// those of the subject that it names, or else those of any subject.
func (c *Client) authorizeKey(t *broker.Topic, key, subject []byte) *errcode.Error {
	mayWriteAll := c.routes.recorder == t && c.routes.pattern == t.Set.Subjects
	switch {
	case !t.Set.IsCompacted() || mayWriteAll || bytes.Equal(key, subject) || c.svc.users.Load().IsEmpty():
		return nil
	case recordsSubject(t, key):
		return c.Authorize(Produce, Topic(string(key)))
	}
	return c.Authorize(Produce, written(t.Meta.Name, t)[1:]...)
}

func recordsSubject(t *broker.Topic, subject []byte) bool {
	if !jetstream.IsSubject(subject) || !address.ValidSubject(subject) {
		return false
	}
	for pattern := range strings.SplitSeq(t.Set.Subjects, ",") {
		if address.Records(pattern, subject) {
			return true
		}
	}
	return false
}

var subjectHeader = []byte(jetstream.SubjectHeader)

// settleSubject gives a record that is written to the name of a topic its subject, and reports whether it has added a
// header for that. A Nats-Subject that the topic does not record stays as data. The writer decides this and not the
// reader, because the subjects of a topic can change.
func (c *Client) settleSubject(t *broker.Topic, r *record.Record) (added bool, _ *errcode.Error) {
	if !t.IsRecording() {
		return false, nil
	}
	subject := jetstream.Subject(r, "")
	keepsLastValues := t.Set.IsCompacted() || t.Set.Stream.Config.PerSubject > 0
	switch {
	case bytes.Equal(r.Key, subject) && recordsSubject(t, subject):
		return false, nil
	case len(subject) > 0 && c.User() == access.Local: // an import keeps its subjects, like a source in JetStream
		return false, nil
	case keepsLastValues && recordsSubject(t, r.Key) && !address.HasWildcard(r.Key):
		subject = r.Key
	case recordsSubject(t, subject):
		return false, nil
	case isKeyValueBucket(t):
		return false,
			errcode.New(errcode.KeyRequired, fmt.Sprintf("topic %s is a key-value or object store, and the record names none of its keys", t.Meta.Name),
				fmt.Sprintf("nothing was written; give it the key %sNAME, or publish to that subject", strings.TrimSuffix(t.Set.Subjects, ">")))
	case len(subject) == 0 || string(subject) == t.Meta.Name:
		return false, nil
	default:
		subject = []byte(t.Meta.Name)
	}
	r.Headers = append(r.Headers, record.Header{Key: subjectHeader, Value: subject})
	return true, nil
}

// settleImported works like settleSubject for the import of a stream, which keeps each subject that its user may publish to.
func (c *Client) settleImported(t *broker.Topic, r *record.Record) (added bool, _ *errcode.Error) {
	users := c.svc.users.Load()
	if !t.IsRecording() || c.User() == access.Local || users.IsEmpty() || users.IsAdmin(c.User()) {
		return false, nil
	}
	subject := jetstream.Subject(r, "")
	switch config := &t.Set.Stream.Config; {
	case recordsSubject(t, subject):
		return false, nil
	case !jetstream.IsSubject(subject) || !address.ValidSubject(subject):
	case config.PerSubject > 0 || config.Rollups: // under one subject, the records would replace each other
		return false, c.Authorize(Produce, Topic(string(subject)))
	case c.May(Produce, Topic(string(subject))):
		return false, nil
	}
	return c.settleSubject(t, r)
}

func isKeyValueBucket(t *broker.Topic) bool {
	return strings.HasPrefix(t.Meta.Name, "KV_") && strings.HasPrefix(t.Set.Subjects, "$KV.") && t.Set.Stream.Config.PerSubject > 0
}

// admitBatches checks batches for a topic, and returns them as they are to be written.
func (c *Client) admitBatches(ctx context.Context, t *broker.Topic, sent record.Batch, rules request.BatchRules) (b commitlog.Batches, err *errcode.Error) {
	isImport := len(sent) >= record.HeaderBytes && sequence.IsNumbered(sent) && sequence.IsImport(sent.ProducerID())
	settle := (*Client).settleSubject
	if isImport {
		settle = (*Client).settleImported
	}
	needsRewrite := false
	hasRollupAsData := false
	if t.IsRecording() || t.Set.IsCompacted() || t.Set.LimitsTimestamps() || t.Set.Stream.Config.Schedules {
		nowMS := time.Now().UnixMilli()
		rules.Record = func(r *record.Record) *errcode.Error {
			needsRewrite = needsRewrite || concernsSchedules(t, r)
			shieldImported(t, r)
			added, err := settle(c, t, r)
			needsRewrite = needsRewrite || added
			hasRollupAsData = hasRollupAsData || t.IsRecording() && !t.Set.Stream.Config.Rollups && limits.RollsUpOthers(r)
			return cmp.Or(err, c.checkRecord(t, r, nowMS))
		}
	}
	b.Records, err = rules.Check(ctx, sent)
	if err == nil && sequence.IsNumbered(sent) && !sent.Transactional() { // a coordinator checks its own producers
		err = cmp.Or(c.checkProducer(sent.ProducerID()), c.checkImport(t, sequence.ProducerOf(sent)))
	}
	if err != nil {
		return b, err
	}
	noteKeys(t, sent)
	b.Bytes = sent
	b.SchedulesChecked = t.Set.Stream.Config.Schedules
	b.RollupDenied = hasRollupAsData && !c.May(Delete, Topic(t.Meta.Name))
	if needsRewrite {
		b.Bytes, err = request.RewriteBatches(ctx, sent, func(r *record.Record) {
			shieldImported(t, r)
			_, _ = settle(c, t, r) // the record has passed
			c.stampSchedule(t, r, time.Now().UnixMilli())
		})
	}
	if needsRewrite && isImport && err == nil {
		record.Batch(b.Bytes).SetBase(sent.BaseOffset()) // the position that the batch continues
	}
	return b, err
}
