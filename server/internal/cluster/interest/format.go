package interest

import (
	"encoding/binary"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// The body of KindInterest has changes. The number is big-endian, and lengths are varints:
//
//	  0        8      9
//	+--------+------+-----------------------------------------------------
//	| number | part | kind, length, pattern, length, queue group | kind, …
//	+--------+------+-----------------------------------------------------
//
// The number counts the messages with changes. A list has the number of the newest change that it includes, and is sent
// in several messages if it is long.
const (
	headBytes = 9
	partAt    = 8

	listBegins = 1 // bit in part: the message is the first one of a list
	listEnds   = 2 // bit in part: the message is the last one of a list
)

// partBytes is the size from which a list or a series of changes continues in another message. Applying one takes a few
// milliseconds, during which changes from other brokers wait.
const partBytes = 16 << 10

func appendHead(dst []byte, number uint64, part byte) []byte {
	return append(binary.BigEndian.AppendUint64(dst, number), part)
}

func parseHead(body []byte) (number uint64, part byte, changes []byte, ok bool) {
	if len(body) < headBytes {
		return 0, 0, nil, false
	}
	return binary.BigEndian.Uint64(body), body[partAt], body[headBytes:], true
}

func appendChange(dst []byte, c live.Change) []byte {
	dst = append(dst, byte(c.Kind))
	for _, text := range [2]string{c.Pattern, c.QueueGroup} {
		dst = append(binary.AppendUvarint(dst, uint64(len(text))), text...)
	}
	return dst
}

// cutChange returns the first change and what follows it.
func cutChange(b []byte) (c live.Change, rest []byte, ok bool) {
	c.Kind = live.ChangeKind(b[0])
	pattern, rest, ok := cutText(b[1:])
	if !ok || c.Kind > live.Ended {
		return c, nil, false
	}
	queueGroup, rest, ok := cutText(rest)
	c.Pattern, c.QueueGroup = string(pattern), string(queueGroup)
	return c, rest, ok
}

// cutText returns the text at the beginning of b, which follows its length, and what follows the text.
func cutText(b []byte) (text, rest []byte, ok bool) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n > uint64(len(b)-size) {
		return nil, nil, false
	}
	b = b[size:]
	return b[:n:n], b[n:], true
}

// appendLiveHead appends the head of KindLive. The body of such a message is
//
//	number of queue groups | length, queue group | … | length of subject, name, reply and header | these four | payload
//
// where all numbers are varints. The empty queue group stands for the subscriptions without one.
func appendLiveHead(dst []byte, m *live.Message, to []*live.Sub) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(to)))
	for _, s := range to {
		dst = append(binary.AppendUvarint(dst, uint64(len(s.QueueGroup()))), s.QueueGroup()...)
	}
	for _, field := range [4][]byte{m.Subject, m.Name, m.Reply, m.Header} {
		dst = binary.AppendUvarint(dst, uint64(len(field)))
	}
	return dst
}

// parse reads the body of KindLive into s. Its slices are parts of body.
func (s *sender) parse(body []byte) bool {
	n, size := binary.Uvarint(body)
	if size <= 0 || n > uint64(len(body)) {
		return false
	}
	body, s.queueGroups = body[size:], s.queueGroups[:0]
	for range n {
		name, rest, ok := cutText(body)
		if !ok {
			return false
		}
		s.queueGroups, body = append(s.queueGroups, name), rest
	}
	var lengths [4]uint64
	for i := range lengths {
		if lengths[i], size = binary.Uvarint(body); size <= 0 {
			return false
		}
		body = body[size:]
	}
	var fields [4][]byte
	for i, n := range lengths {
		if n > uint64(len(body)) {
			return false
		}
		fields[i], body = body[:n:n], body[n:]
	}
	s.message = live.Message{Subject: fields[0], Reply: fields[2], Header: fields[3], Payload: body}
	if len(fields[1]) > 0 {
		s.message.Name = fields[1]
	}
	return true
}
