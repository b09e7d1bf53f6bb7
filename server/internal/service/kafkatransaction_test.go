package service

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func TestAddPartitionsToTransactionAddsAllOrNone(t *testing.T) {
	for second, want := range map[group.Partition]string{{Topic: "t", ID: 1}: "map[t:[0 1]]", {Topic: "t", ID: 2}: "map[]", {Topic: "denied"}: "map[]"} {
		f := withTopics(t, "t partitions=2", "denied")
		c := f.allow("all, deny produce topic:denied")
		producer, err := c.InitTransactions(t.Context(), KafkaTransaction{Name: "x"}, time.Minute)
		f.must(err)
		f.must(errorOf(c.AddPartitionsToTransaction(t.Context(), KafkaTransaction{Name: "x", Producer: producer}, []group.Partition{{Topic: "t"}, second})))
		info, err := c.DescribeKafkaTransaction(t.Context(), "x")
		f.must(err)
		expect(t, fmt.Sprint(second), c.PartitionsOf(&info), want)
	}
}

func TestTransactionTimeoutIsLimitedInAllProtocols(t *testing.T) {
	f := withTopics(t)
	f.svc.Tune(Tuning{TransactionTimeoutMax: time.Minute})
	for timeout, want := range map[time.Duration]bool{time.Minute: true, time.Minute + time.Millisecond: false} {
		expect(t, "Kafka", errorOf(f.local.InitTransactions(t.Context(), KafkaTransaction{Name: "x"}, timeout)) == nil, want)
		expect(t, "BEGIN", errorOf(new(Holder).Begin(t.Context(), &f.local.Caller, request.Begin{Timeout: timeout}, 1)) == nil, want)
	}
}
