package request

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Backup is a request for a part of a backup.
type Backup struct {
	Word  string // LIST, GROUP, TOPICS, LOG or READ
	Group string
	// Cleaned is true if the client of TOPICS can copy logs with backup.Log.Cleaned.
	Cleaned bool

	// The log of LOG and READ, and the offset of READ.
	TopicID   string
	Partition partition.ID
	From      record.Offset
}

// ParseBackup parses BACKUP.
func ParseBackup(cmd *line.Command) (r Backup, err *errcode.Error) {
	c := subcommand{verb: cmd.Verb}
	for i, arg := range cmd.Args {
		if i == 0 {
			c.word = strings.ToUpper(Clip(string(arg)))
		} else {
			c.args = append(c.args, string(arg))
		}
	}
	switch r.Word = c.word; r.Word {
	case "LIST":
		err = c.noArgs()
	case "TOPICS":
		if r.Cleaned = len(c.args) == 1 && c.args[0] == "cleaned"; !r.Cleaned {
			err = c.noArgs()
		}
	case "LOG", "READ":
		err = r.parseLog(c)
	case "GROUP":
		r.Group, err = c.name()
	default:
		err = c.unknown()
	}
	return r, err
}

func (r *Backup) parseLog(c subcommand) *errcode.Error {
	usage, args := "<topic id> <partition> <offset>", c.args
	if r.Word == "LOG" {
		usage, args = "<topic id> <partition>", append(args, "0")
	}
	if len(args) != 3 {
		return c.miscounted(usage)
	}
	id, badID := strconv.ParseUint(args[1], 10, 31)
	from, badOffset := strconv.ParseUint(args[2], 10, 63)
	if badID != nil || badOffset != nil {
		return errcode.New(errcode.BadArgs, "a partition or an offset is no number", "use BACKUP "+r.Word+" "+usage)
	}
	r.TopicID, r.Partition, r.From = args[0], partition.ID(id), record.Offset(from)
	return nil
}

// RestoreBytesMax limits the body of a RESTORE with its parts. The largest batch must fit.
const RestoreBytesMax = record.BatchBytesMax + 1<<20

// Restore is a step of a restore. A body may exceed the largest payload, so PART sends its beginning.
type Restore struct {
	Word string
	Held int // bytes of the body that PART has sent
	Body []byte
}

// ParseRestore parses RESTORE.
func ParseRestore(cmd *line.Command) (Restore, *errcode.Error) {
	r := Restore{Word: strings.ToUpper(Clip(string(cmd.Args[0]))), Body: cmd.Payload}
	held, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if err != nil {
		return r, badArgs(cmd.Verb, "%q is no number of bytes", Clip(string(cmd.Args[1])))
	}
	if r.Held = int(held); r.Held > RestoreBytesMax-len(r.Body) {
		return r, errcode.New(errcode.LimitExceeded, fmt.Sprintf("the body of RESTORE exceeds %d bytes", RestoreBytesMax), "restore fewer topics at a time")
	}
	return r, nil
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
	Bytes   []byte
	Offsets int32
}

// Batches parses and checks the body of RESTORE WRITE. It marks the batches with record.KeepOffsets, and removes their
// sequence numbers: the producers belong to another cluster, or to a deleted topic.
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
		if b.SetEpoch(record.KeepOffsets); b.Transactional() { // its marker has the same producer
			b.SetProducer(b.ProducerID(), b.ProducerEpoch(), -1)
		} else if b.ProducerID() >= 0 {
			b.SetProducer(-1, -1, -1)
		}
		next, w.Offsets, at = b.NextOffset(), w.Offsets+b.LastDelta()+1, at+size
	}
	return w, nil
}
