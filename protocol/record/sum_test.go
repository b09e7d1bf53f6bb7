package record

import (
	"math/rand/v2"
	"testing"
)

func TestSumsOfPiecesAreJoined(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	all := make([]byte, 3<<20)
	for i := range all {
		all[i] = byte(random.Uint32())
	}
	for range 500 {
		whole := all[:random.IntN(1<<random.IntN(22))]
		at := random.IntN(len(whole) + 1)
		got := joinSums(addToSum(0, whole[:at]), addToSum(0, whole[at:]), len(whole)-at)
		if want := addToSum(0, whole); got != want {
			t.Fatalf("%d and %d bytes: %08x, want %08x", at, len(whole)-at, got, want)
		}
	}
}

// The builder updates the checksum whenever sumBytes have accumulated. The test varies the record sizes so that these
// updates happen at many different positions.
func TestIncrementalChecksumOfLargeBatchIsValid(t *testing.T) {
	var b Builder
	var buf []byte
	for size := range 300 {
		b.Reset(buf)
		for i := range 200 {
			b.Append(&Record{Timestamp: int64(i), Value: make([]byte, size+i)})
		}
		batch := b.Finish(7, 3)
		if err := batch.Check(); err != nil {
			t.Fatalf("values of %d bytes: %v", size, err)
		}
		buf = batch
	}
}
