package request

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Backup is a request for a part of a backup.
type Backup struct {
	Word  string // LIST, GROUP, TOPICS, CUT, RELEASE, COPIES, LOG, READ, CHANGES or DELETED
	Group string
	Hold  uint64 // the id of RELEASE; see backup.Cut
	// Cleaned is true if the client of TOPICS can copy logs with backup.Log.Cleaned.
	Cleaned bool
	// Tiered is true if it also knows backup.Topic.Attached and backup.Log.Unreadable.
	Tiered bool

	// The log of LOG and READ, and the offset of READ.
	TopicID   string
	Partition partition.ID
	From      record.Offset
	// Bytes is the size after which READ adds no further batch; 0: the server chooses.
	Bytes int

	Changes BackupChanges
	Deleted BackupDeleted
}

// BackupChanges has the arguments of BACKUP CHANGES.
type BackupChanges struct {
	After   int64    // the number of the last result; any other number asks for the whole state
	Parts   []string // see backup.PartTopics
	Wait    time.Duration
	Confirm bool // see backup.Changes.IsConfirmed
}

// BackupDeleted has the arguments of BACKUP DELETED.
type BackupDeleted struct {
	Kind string // backup.DeletedTopic, backup.DeletedGroup or backup.DeletedUser
	Name string
	ID   string // of a group, or the reference of a user
}

// RestoreBytesMax limits the body of a RESTORE with its parts. The largest batch must fit.
const RestoreBytesMax = record.BatchBytesMax + 1<<20

// Restore is a step of a restore. A body may exceed the largest payload, so PART sends its beginning.
type Restore struct {
	Word string
	Held int // bytes of the body that PART has sent
	Body []byte
}

// Decode parses a body that is JSON.
func (r *Restore) Decode(into any) *errcode.Error {
	if err := json.Unmarshal(r.Body, into); err != nil {
		return errcode.New(errcode.BadJSON, fmt.Sprintf("the JSON of RESTORE %s cannot be read: %s", r.Word, JSONFault(err)), "use trunkline restore")
	}
	return nil
}

// RestoredBatches are batches with consecutive offsets, for one partition.
type RestoredBatches struct {
	backup.RestoreWrite
	Bytes      []byte
	Offsets    int32
	HasMarkers bool
}

// Batches parses and checks the body of RESTORE WRITE. It marks the batches with record.KeepOffsets, and removes their
// producers, which belong to another cluster or to a deleted topic. All records of a backup are committed.
func (r *Restore) Batches() (w RestoredBatches, _ *errcode.Error) {
	head := *r
	head.Body, w.Bytes, _ = bytes.Cut(r.Body, []byte("\n"))
	if err := head.Decode(&w.RestoreWrite); err != nil {
		return w, err
	}
	var next record.Offset
	for at := 0; at == 0 || at < len(w.Bytes); {
		size, err := record.SizeOf(w.Bytes[at:])
		b := record.Batch(w.Bytes[at:min(at+size, len(w.Bytes))])
		if err == nil {
			err = b.Check()
		}
		if err == nil && (at > 0 && b.BaseOffset() != next || b.LastDelta() >= math.MaxInt32-w.Offsets) {
			err = fmt.Errorf("its offsets from %d on do not follow those before, or are too many", b.BaseOffset())
		}
		if err != nil {
			return w, badBatch(at, err)
		}
		b.SetEpoch(record.KeepOffsets)
		if b.Control() { // Kafka's format requires a producer, and no server grants this one
			b.SetProducer(0, 0, -1)
			w.HasMarkers = true
		} else if keeps := w.KeepsImports && sequence.IsImport(b.ProducerID()); !keeps && b.ProducerID() >= 0 || b.Transactional() {
			b.SetTransactional(false)
			b.SetProducer(-1, -1, -1)
		}
		next = b.NextOffset()
		w.Offsets = w.Offsets + b.LastDelta() + 1
		at = at + size
	}
	return w, nil
}
