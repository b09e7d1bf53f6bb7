package manifest

import "github.com/trunkline-mq/trunkline/protocol/record"

// Shrunk returns offsets [base, next) that cover all segments with fewer bytes than their objects, or twice 0. There, log
// repair has emptied batches after their upload. Below gapsBelow, the objects can have additional empty batches.
//
// A segment can have several objects, and the reverse. So the sizes are compared at each offset where both end.
func (m *Manifest) Shrunk(segments []Segment, gapsBelow record.Offset) (base, next record.Offset) {
	var from record.Offset // the base of the segments since the last comparison
	var local int64        // their size
	for _, s := range segments {
		if local == 0 {
			from = s.Base
		}
		local += s.Bytes
		objects := m.Between(from, s.Next)
		if len(objects) == 0 || objects[len(objects)-1].Next != s.Next {
			continue
		}
		if objects[0].Base < from { // a part of it is evicted
			objects = objects[1:]
		}
		if local < localBytesMin(objects, gapsBelow) {
			if next == 0 {
				base = from
			}
			next = s.Next
		}
		local = 0
	}
	return base, next
}

// localBytesMin returns the least size that the batches of objects have had on the disk.
func localBytesMin(objects []Object, gapsBelow record.Offset) (sum int64) {
	for _, o := range objects {
		sum += o.Bytes
		if o.Base < gapsBelow {
			sum -= o.Hidden * record.HeaderBytes
		}
	}
	return sum
}
