package lines

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// decode returns in as UTF-8, without a byte-order mark. Input that is not marked is left as it is. It waits for no more bytes
// than the mark has: the first line may be short, and the next one long in coming.
func decode(in *bufio.Reader, json bool) *bufio.Reader {
	first, _ := in.Peek(1) // the next read reports an error
	if len(first) == 0 {
		return in
	}
	for _, mark := range []struct {
		bytes []byte
		order binary.ByteOrder // nil: UTF-8
		data  bool             // the bytes are data, too
	}{
		{[]byte{0xef, 0xbb, 0xbf}, nil, false},
		{[]byte{0xff, 0xfe}, binary.LittleEndian, false},
		{[]byte{0xfe, 0xff}, binary.BigEndian, false},
		{[]byte{'{', 0}, binary.LittleEndian, true},
		{[]byte{0, '{'}, binary.BigEndian, true},
	} {
		if first[0] != mark.bytes[0] || mark.data && !json {
			continue
		}
		if head, _ := in.Peek(len(mark.bytes)); !bytes.Equal(head, mark.bytes) {
			continue
		}
		if !mark.data {
			_, _ = in.Discard(len(mark.bytes)) // which are there
		}
		if mark.order == nil {
			return in
		}
		return bufio.NewReaderSize(&utf16Reader{in: in, order: mark.order}, readBytes)
	}
	return in
}

// errUTF16 is the error for input that is marked as UTF-16 and is not.
var errUTF16 = errors.New("the input begins as UTF-16 and continues in another encoding; save it as UTF-8")

// utf16Reader reads UTF-16 as UTF-8.
type utf16Reader struct {
	in    *bufio.Reader
	order binary.ByteOrder
	err   error
}

func (r *utf16Reader) Read(b []byte) (int, error) {
	n := 0
	for r.err == nil && n+utf8.UTFMax <= len(b) {
		if n > 0 && r.in.Buffered() < 2*utf8.UTFMax { // return available data first, because more may take long to arrive
			break
		}
		c, err := r.rune()
		if err != nil {
			r.err = err
			break
		}
		n += utf8.EncodeRune(b[n:], c)
	}
	if n > 0 {
		return n, nil
	}
	return 0, r.err
}

func (r *utf16Reader) rune() (rune, error) {
	unit, err := r.unit()
	if err != nil || !utf16.IsSurrogate(unit) {
		return unit, err
	}
	low, err := r.unit()
	c := utf16.DecodeRune(unit, low)
	if errors.Is(err, io.EOF) || err == nil && c == utf8.RuneError {
		err = errUTF16
	}
	return c, err
}

func (r *utf16Reader) unit() (rune, error) {
	var b [2]byte
	_, err := io.ReadFull(r.in, b[:])
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errUTF16
	}
	return rune(r.order.Uint16(b[:])), err
}
