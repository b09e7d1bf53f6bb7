package bridging

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// PathHeader lists the bridges that a message has passed.
	PathHeader = "Trunkline-Path"
	// Blank is the part of an imported record's path that the leader replaces by the record's address. Nothing else
	// distinguishes the record from a client's exact copy.
	Blank = "~no-address-yet~"
)

// AppendAddress appends the replacement of Blank: 16 bits of the partition and 48 of the offset, as hex digits.
func AppendAddress(dst []byte, id partition.ID, offset record.Offset) []byte {
	var b [len(Blank) / 2]byte
	binary.BigEndian.PutUint64(b[:], uint64(id)<<48^uint64(offset))
	return hex.AppendEncode(dst, b[:])
}

// FillBlanks writes their addresses into the imported records of a valid batch, which has its offsets.
func FillBlanks(b record.Batch, id partition.ID) {
	if !mayHaveBlank(b) {
		return
	}
	var r record.Record
	it := record.NewIterator(b)
	for {
		offset, ok := it.Next(&r)
		if !ok {
			break
		}
		for _, h := range r.Headers {
			if string(h.Key) != PathHeader {
				continue
			}
			if at := bytes.LastIndex(h.Value, []byte(Blank)); at >= 0 {
				AppendAddress(h.Value[:at], id, offset)
			}
		}
	}
	b.SetMaxTimestamp(b.MaxTimestamp()) // for the checksum
}

func mayHaveBlank(b record.Batch) bool {
	if b.Codec() != record.CodecNone { // a bridge does not compress
		return false
	}
	records := b[record.HeaderBytes:]
	length, n := binary.Varint(records)
	if sequence.IsNumbered(b) && length > 0 && length < int64(len(records)-n) { // one producer, so the first record decides
		records = records[:n+int(length)]
	}
	return bytes.Contains(records, []byte(Blank))
}
