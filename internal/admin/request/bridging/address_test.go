package bridging

import (
	"bytes"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func BenchmarkFillBlanks(b *testing.B) {
	for name, text := range map[string]string{"plain": "x", "tildes": "~", "nearly blanks": Blank[:len(Blank)-1] + "x", "blanks": Blank} {
		b.Run(name, func(b *testing.B) {
			var builder record.Builder
			builder.Reset(nil)
			builder.Append(&record.Record{Value: bytes.Repeat([]byte(text), 1<<20/len(text))})
			batch := builder.Finish(0, -1)
			b.SetBytes(int64(len(batch)))
			b.ReportAllocs()
			for b.Loop() {
				FillBlanks(batch, 0)
			}
		})
	}
}
