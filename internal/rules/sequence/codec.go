package sequence

import (
	"encoding/binary"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// An encoded table is a list of producers. Integers are big-endian. The container provides version and checksum.
//
//	producer: id (8) · time of the last batch in Unix milliseconds (8) · five batches, newest first
//	batch:    base offset (8) · first sequence number (4) · records, 0 if unused (4) · producer epoch (2)
const (
	batchBytes    = 18
	producerBytes = 16 + BatchesMax*batchBytes
)

// Encode appends the table to dst.
func (t *Table) Encode(dst []byte) []byte {
	be := binary.BigEndian
	for id, p := range t.producers {
		dst = be.AppendUint64(be.AppendUint64(dst, uint64(id)), uint64(p.written))
		for _, b := range p.batches {
			dst = be.AppendUint32(be.AppendUint64(dst, uint64(b.base)), uint32(b.first))
			dst = be.AppendUint16(be.AppendUint32(dst, uint32(b.records)), uint16(b.epoch))
		}
	}
	return dst
}

// Decode replaces the table by an encoded one.
func (t *Table) Decode(src []byte) error {
	if len(src)%producerBytes != 0 || len(src)/producerBytes > ProducersMax {
		return fmt.Errorf("%d bytes are no table of producers", len(src))
	}
	*t = Table{}
	for be := binary.BigEndian; len(src) > 0; src = src[producerBytes:] {
		p := &producer{written: int64(be.Uint64(src[8:]))}
		for i := range p.batches {
			b := src[16+i*batchBytes:]
			s := span{first: Number(be.Uint32(b[8:])), records: int32(be.Uint32(b[12:])), epoch: int16(be.Uint16(b[16:]))}
			p.batches[i] = batch{s, record.Offset(be.Uint64(b))}
		}
		t.insert(int64(be.Uint64(src)), p)
	}
	return nil
}
