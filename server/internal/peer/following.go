package peer

import (
	"bufio"
	"encoding/binary"
	"iter"
)

// Following returns the bodies of the messages that directly follow r, have its kind and expect no answer. It never
// waits: it ends before the first message that was not yet read from the socket completely. So the caller can finish the
// work for all of them at once, and delays none.
//
// Use it only during the call of Options.Serve for r. A body is valid until the loop continues. If the loop ends early,
// its current message counts as unread, and is passed to Options.Serve.
func (r *Request) Following() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if r.from == nil {
			return
		}
		in, ok := r.from.in.(*bufio.Reader)
		for ok && in.Buffered() >= headBytes {
			read, _ := in.Peek(in.Buffered()) // this cannot fail, like Discard below
			end := headBytes + int64(binary.BigEndian.Uint32(read))
			// A malformed header is left to wire.read.
			if end > int64(len(read)) || [headBytes - 4]byte(read[4:]) != [headBytes - 4]byte{byte(r.Kind)} || !yield(read[headBytes:end:end]) {
				return
			}
			_, _ = in.Discard(int(end))
			r.from.counts.addReceived(int(end) - headBytes)
		}
	}
}
