package record

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"
)

func TestCheckNextVerifiesBatchesLargerThanItsBuffer(t *testing.T) {
	var builder Builder
	builder.Reset(nil)
	builder.Append(&Record{Value: make([]byte, 1000)})
	whole := []byte(builder.Finish(5, 0))
	flipped := slices.Clone(whole)
	flipped[len(flipped)-10]++
	for name, row := range map[string]struct {
		second []byte
		want   error
	}{
		"intact":             {whole, nil},
		"the end":            {nil, io.EOF},
		"damaged":            {flipped, ErrCRC},
		"cut in its records": {whole[:500], ErrShort},
		"cut in its header":  {whole[:30], ErrShort},
	} {
		r := bufio.NewReaderSize(bytes.NewReader(slices.Concat(whole, row.second)), 100)
		if base, next, err := CheckNext(r); base != 5 || next != 6 || err != nil {
			t.Errorf("%s: the first batch is [%d, %d): %v", name, base, next, err)
		}
		if _, _, err := CheckNext(r); !errors.Is(err, row.want) {
			t.Errorf("%s: got %v, want %v", name, err, row.want)
		}
	}
}
