package simtest

import (
	"regexp"
	"strconv"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestFetchRefusesATopicWithAnotherID(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
		l.Ask("TOPIC INFO t")
		id := regexp.MustCompile(`"id":"(\w+)"`).FindStringSubmatch(l.Read())[1]
		body := `{"partitions":[{"topic":"t","topic_id":"` + id + `","partition":0,"offset":1}]}`
		scenario.Request(t, l, "FETCH "+strconv.Itoa(len(body))+"\n"+body, "+OK")
		scenario.Request(t, l, "TOPIC DELETE t", "+OK t")
		for range 2 {
			scenario.Request(t, l, "SEND t y", "+OK …")
		}
		scenario.Request(t, l, "FETCH t/0@1", "PART t/0 -1 -1 TOPIC_DELETED")
		scenario.Expect(t, l, "+OK")
	})
}
