package console

import (
	"context"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// These limit the records from which the form for publishing learns the schemas of a topic.
const (
	samplePartitions = 4
	sampleFrom       = "-5"
	sampleTime       = 5 * time.Second
)

// suggestSchemas fills the form with the schemas that the topic's producers use. If the registry fails, it leaves no
// field empty, so that JSON is not stored as plain text by accident.
func (v *visit) suggestSchemas(t topicRow) {
	ctx, cancel := context.WithTimeout(v.r.Context(), sampleTime)
	defer cancel()
	key, value := v.newestSchemas(ctx, t)
	var outage error
	suggest := func(name string, newest records.Decoded) {
		subject := schema.SubjectOf(t.Name, name)
		if newest.Schema != nil && schema.SubjectName(newest.Schema.Subject) == subject {
			subject = newest.Schema.Subject // it has the context
		}
		exists := false
		if outage == nil {
			exists, outage = v.gate.Records.Schemas.HasSubject(ctx, subject)
		}
		suggested := ""
		switch {
		case newest.JSON != nil && (name == "key" || !exists): // with a later version, a key would have other bytes
			suggested = schemaOf(newest)
		case newest.InHeader:
			suggested = subject + inHeader
		case exists || outage != nil:
			suggested = subject
		}
		v.r.Form.Set(name+"_schema", suggested)
		v.r.Form.Set(name+"_message", newest.Message)
	}
	suggest("key", key)
	suggest("value", value)
	v.set(data{"RegistryErr": outage, "NewestType": value.Name})
}

// newestSchemas returns the newest key and the newest value that have a schema, among the last records of a few
// partitions. It ignores records that cannot be read, also for lack of permission, because the subjects then decide.
func (v *visit) newestSchemas(ctx context.Context, t topicRow) (key, value records.Decoded) {
	keyTime, valueTime := int64(math.MinInt64), int64(math.MinInt64)
	hasSchema := func(d records.Decoded) bool { return d.JSON != nil || d.InHeader }
	read := 0
	for _, p := range t.Partitions {
		if p.Extent == nil || p.HighWatermark == p.Start || read == samplePartitions {
			continue
		}
		read++
		q := records.Query{Topic: t.Name, Partition: new(partition.ID(p.Partition)), From: sampleFrom, Decode: true}
		page, _ := v.gate.Records.Read(ctx, v.client, q)
		for _, r := range page.Records {
			if hasSchema(r.DecodedKey) && r.Timestamp >= keyTime {
				key, keyTime = r.DecodedKey, r.Timestamp
			}
			if hasSchema(r.DecodedValue) && r.Timestamp >= valueTime {
				value, valueTime = r.DecodedValue, r.Timestamp
			}
		}
	}
	return key, value
}
