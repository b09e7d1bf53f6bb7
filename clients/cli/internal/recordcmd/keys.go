package recordcmd

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/schema"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// These limit the records from which pub learns how the application encodes its keys.
const (
	sampleRecords = 4
	sampleTime    = 2 * time.Second
)

// sampleKey decodes the newest key among the last records of a few partitions. It ignores errors, because the
// topic may be new, and publishing needs no permission to read.
func (e *encoding) sampleKey(ctx context.Context, c *trunkline.Client, to string) {
	addr, err := address.Parse([]byte(to))
	if err != nil || e.key.registry == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTime)
	defer cancel()
	reading, err := c.Get(ctx, string(addr.Topic)+"@-1", sampleRecords)
	if err != nil {
		return
	}
	defer reading.Close()
	var newest time.Time
	for r, err := range reading.Messages(ctx) {
		if err != nil || r.Timestamp.Before(newest) {
			continue
		}
		whole := withSchemaHeaders(r, nil)
		if key := e.key.registry.Show(ctx, schema.KeyOf(&whole), nil); key.JSON != nil {
			e.key.sample = key
			newest = r.Timestamp
		}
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
