package record

import (
	"bufio"
	"fmt"
	"io"
)

// CheckNext consumes the next batch of r and verifies its checksum, without holding more than r's buffer. It returns the
// batch's offsets [base, next), or io.EOF if r has no further byte.
func CheckNext(r *bufio.Reader) (base, next Offset, _ error) {
	head, err := r.Peek(HeaderBytes)
	if len(head) == 0 {
		return 0, 0, err
	}
	size, err := SizeOf(head)
	if err != nil {
		return 0, 0, err
	}
	if len(head) < HeaderBytes {
		return 0, 0, ErrShort
	}
	base = Batch(head).BaseOffset()
	next = Batch(head).NextOffset()
	stored := Batch(head).CRC()
	sum := checksum(head)
	_, _ = r.Discard(HeaderBytes) // they are buffered
	for rest := size - HeaderBytes; rest > 0; {
		if _, err := r.Peek(1); err == io.EOF {
			return 0, 0, ErrShort
		} else if err != nil {
			return 0, 0, err
		}
		piece, _ := r.Peek(min(rest, r.Buffered()))
		sum = addToSum(sum, piece)
		rest -= len(piece)
		_, _ = r.Discard(len(piece))
	}
	if sum != stored {
		return 0, 0, fmt.Errorf("%w: %08x stored, %08x computed", ErrCRC, stored, sum)
	}
	return base, next, nil
}
