package service

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

func TestKeyReaderAsksOncePerTopicAndFullBatch(t *testing.T) {
	topics := map[string]*broker.Topic{"t": {}, "u": {}}
	sizes := map[*broker.Topic][]int{}
	r := KeyReader{
		topicOf: func(name []byte) *broker.Topic { return topics[string(name)] },
		ask:     func(q *broker.KeyBatch) { sizes[q.Topic()] = append(sizes[q.Topic()], q.Len()) },
	}
	var k Keys
	for i := range 2*KeyBatchMax + 7 {
		r.Add(&k, []byte("t"), []byte{byte(i)})
		r.Add(&k, []byte("without a plugin"), []byte{byte(i)})
		if i < 3 {
			r.Add(&k, []byte("u"), []byte{byte(i)})
		}
	}
	if got := sizes[topics["t"]]; len(got) != 2 {
		t.Errorf("before the end of the read, the calls have %v keys", got)
	}
	r.Finish(&k)
	if !slices.Equal(sizes[topics["t"]], []int{KeyBatchMax, KeyBatchMax, 7}) || !slices.Equal(sizes[topics["u"]], []int{3}) || len(sizes) != 2 {
		t.Errorf("the calls have %v keys", sizes)
	}
}
