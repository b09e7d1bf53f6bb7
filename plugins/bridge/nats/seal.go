package nats

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"slices"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
)

// Programs copy headers from one message to the next, and such a path must not keep the new message from a bridge. So
// the last hop of a path follows a seal, "BRIDGE/#DIGITS", which binds the path to its message. The hex digits are the
// checksum of the value, and after an import also recordSum and the record's address, which the leader fills in.
// Earlier versions take a seal for a hop.
const (
	sealMark = "/#"
	sumBytes = 8
)

func appendSum(dst []byte, sum uint32) []byte {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], sum)
	return hex.AppendEncode(dst, b[:])
}

func isSum(digits string, sum uint32) bool {
	var b [sumBytes]byte
	return string(appendSum(b[:0], sum)) == digits
}

// nameSum is FNV-1a, without the allocation of package fnv.
func nameSum(name string) uint32 {
	sum := uint32(2166136261)
	for i := range len(name) {
		sum = (sum ^ uint32(name[i])) * 16777619
	}
	return sum
}

// recordSum covers the topic and key of a record, and those headers that neither the bridge nor the server changes.
func recordSum(topic string, key []byte, headers []trunkline.Header) uint32 {
	sum := crc32.Update(nameSum(topic), crc32.IEEETable, key)
	for _, h := range headers {
		if h.Name != headerPath && !strings.HasPrefix(h.Name, natsPrefix) {
			sum += crc32.Update(nameSum(h.Name), crc32.IEEETable, h.Value)
		}
	}
	return sum
}

// corePlace ends the path of a core message. It may be sent as HPUB, which rewrites headers, so its seal covers none.
const corePlace = "/core"

// appendSeal appends the seal of an exported message, which is also the beginning of that of a record.
func appendSeal(dst []byte, self string, value []byte) []byte {
	return appendSum(append(append(dst, self...), sealMark...), crc32.ChecksumIEEE(value))
}

// seal adds the seal to a result of convert.
func (r *recorder) seal(m *trunkline.Message, topic string) {
	path := &m.Headers[len(m.Headers)-1]
	last := len(path.Value) - r.hopBytes
	headers := m.Headers
	if bytes.HasSuffix(path.Value, []byte(corePlace)) {
		headers = nil
	}
	start := len(r.buf)
	r.buf = appendSeal(append(r.buf, path.Value[:last]...), r.self, m.Value)
	r.buf = append(appendSum(r.buf, recordSum(topic, m.Key, headers)), bridging.Blank...)
	r.buf = append(append(r.buf, ", "...), path.Value[last:]...)
	path.Value = slices.Clip(r.buf[start:])
}

// sealOf returns the digits of the seal before the last hop, or "".
func sealOf(path string) string {
	before := path[:max(strings.LastIndex(path, ", "), 0)]
	_, digits, _ := strings.Cut(before[strings.LastIndexByte(before, ' ')+1:], sealMark)
	if len(digits) != sumBytes && len(digits) != 2*sumBytes+len(bridging.Blank) {
		return ""
	}
	return digits
}

// path returns the path of a message, or "" if it was copied from another one.
func (m *source) path() string {
	path := m.header.Get(headerPath)
	if digits := sealOf(path); digits != "" && !isSum(digits[:sumBytes], crc32.ChecksumIEEE(m.data)) {
		return ""
	}
	return path
}

// hasReturned reports whether a message has passed a bridge with one of these names.
func hasReturned(m *source, aliases ...string) bool {
	path := m.path()
	return path != "" && slices.ContainsFunc(aliases, func(name string) bool { return hasPassed(path, name) })
}

// isCopy reports whether the seal in a record's path was made for another record.
func isCopy(r *trunkline.Record, path string) bool {
	digits := sealOf(path)
	switch {
	case digits == "":
		return false
	case !isSum(digits[:sumBytes], crc32.ChecksumIEEE(r.Value)):
		return true
	case len(digits) == sumBytes:
		return false
	}
	headers := r.Headers
	if strings.HasSuffix(path, corePlace) {
		headers = nil
	}
	return !isSum(digits[sumBytes:2*sumBytes], recordSum(r.Topic, r.Key, headers)) || !isAddressOf(digits[2*sumBytes:], r)
}

// isAddressOf also accepts the blank that a leader of an earlier version leaves.
func isAddressOf(digits string, r *trunkline.Record) bool {
	var b [len(bridging.Blank)]byte
	return digits == bridging.Blank || digits == string(bridging.AppendAddress(b[:0], r.Partition, r.Offset))
}
