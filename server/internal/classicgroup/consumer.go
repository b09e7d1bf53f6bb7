package classicgroup

import (
	"encoding/binary"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Consumer is the type of the protocols of Kafka's consumers. All versions of their bytes begin in the same way, with
// big-endian numbers. A text has a 16-bit length, and a list a 32-bit length.
//
//	metadata:   version (16 bits), list of topics, user data (32-bit length), …
//	assignment: version (16 bits), list of (topic, list of 32-bit partitions), user data, …
const Consumer = "consumer"

// reader is nil after it has met the end.
type reader []byte

func (r *reader) take(n int) []byte {
	if n > len(*r) {
		*r = nil
		return nil
	}
	b := (*r)[:n]
	*r = (*r)[n:]
	return b
}

func (r *reader) number(bytes int) (n int) {
	for _, b := range r.take(bytes) {
		n = n<<8 | int(b)
	}
	return int(int32(n))
}

func (r *reader) text() string { return string(r.take(r.number(2))) }

// Subscription returns the topics in a consumer's metadata, as far as they can be read.
func Subscription(metadata []byte) (topics []string) {
	r := reader(metadata)
	r.take(2)
	for range r.number(4) {
		topic := r.text()
		if topic == "" {
			break
		}
		topics = append(topics, topic)
	}
	return topics
}

// Assigned returns the partitions in a consumer's assignment, as far as they can be read.
func Assigned(assignment []byte) (all []group.Partition) {
	r := reader(assignment)
	r.take(2)
	for topics := r.number(4); topics > 0 && r != nil; topics-- {
		topic := r.text()
		if len(topic) > address.TopicBytesMax { // callers hash it for each partition
			break
		}
		for range r.number(4) {
			id := r.number(4)
			if r == nil {
				break
			}
			all = append(all, group.Partition{Topic: topic, ID: partition.ID(id)})
		}
	}
	return all
}

// EncodeSubscription returns the metadata of a consumer.
func EncodeSubscription(topics []string) []byte {
	b := binary.BigEndian.AppendUint32([]byte{0, 0}, uint32(len(topics)))
	for _, topic := range topics {
		b = appendText(b, topic)
	}
	return binary.BigEndian.AppendUint32(b, 0)
}

// EncodeAssignment returns the assignment of a consumer. The partitions of a topic must be adjacent.
func EncodeAssignment(all []group.Partition) []byte {
	b := make([]byte, 6)
	count := 0
	increment := func(at int) { binary.BigEndian.PutUint32(b[at:], binary.BigEndian.Uint32(b[at:])+1) }
	for i, p := range all {
		if i == 0 || p.Topic != all[i-1].Topic {
			increment(2)
			b = appendText(b, p.Topic)
			count = len(b)
			b = append(b, 0, 0, 0, 0)
		}
		increment(count)
		b = binary.BigEndian.AppendUint32(b, uint32(p.ID))
	}
	return binary.BigEndian.AppendUint32(b, 0)
}

func appendText(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}
