package objectstest

import (
	"bytes"
	"io"
	"runtime"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

const benchBytes = 8 << 20

// eachWay measures both stores with and without a plugin's process.
func eachWay(b *testing.B, measure func(*testing.B, objects.Store)) {
	for _, name := range []string{"dir", "s3"} {
		for _, way := range []string{"directly", "process"} {
			b.Run(name+"/"+way, func(b *testing.B) {
				b.ReportAllocs()
				b.SetBytes(benchBytes)
				measure(b, ways[way](b, places[name](b)))
			})
		}
	}
}

// BenchmarkGet has 16 concurrent readers.
func BenchmarkGet(b *testing.B) {
	eachWay(b, func(b *testing.B, store objects.Store) {
		must(store.Put(b.Context(), objects.NewUpload("a", random(1+benchBytes), always)))
		b.SetParallelism(16 / runtime.GOMAXPROCS(0))
		b.ResetTimer()
		b.RunParallel(func(pb *testing.PB) {
			block := make([]byte, 1<<20)
			for pb.Next() {
				body, _, err := store.Get(b.Context(), "a", 1, benchBytes)
				for range benchBytes / len(block) {
					must(io.ReadFull(must(body, err), block))
				}
				_ = body.Close()
			}
		})
	})
}

func BenchmarkPut(b *testing.B) {
	data := random(benchBytes)
	upload := objects.NewUpload("a", data, always)
	eachWay(b, func(b *testing.B, store objects.Store) {
		for b.Loop() {
			upload.Body = bytes.NewReader(data)
			must(store.Put(b.Context(), upload))
		}
	})
}
