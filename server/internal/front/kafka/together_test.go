package kafka

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestLargeTopicsOfOneRequestMeetTheirDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy := make(chan struct{}, 1)
		create := func(_ context.Context, _ *int32, err *errcode.Error) (bool, bool) {
			began := time.Now()
			busy <- struct{}{}
			<-time.After(time.Second)
			<-busy
			ok := err == nil && time.Since(began) < requestTime
			return ok, ok
		}
		sizes := append(slices.Repeat([]int32{200}, 100), 2*partitionsAtOnce, -1)
		created := together(t.Context(), sizes, func(n *int32) *int32 { return n }, func(n *int32) int32 { return *n }, create)
		if len(created) != len(sizes) || slices.Contains(created, false) {
			t.Errorf("the outcomes are %v", created)
		}
	})
}
