package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTransactionThatFillsTheDiskEndsAndCanBeTrimmed(t *testing.T) {
	for _, end := range []string{"timeout", "operator", "operator after a restart"} {
		t.Run(end, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				p := startTransactor(t, testcluster.Options{Alone: true, DiskBytes: 64 << 20}, true)
				b := p.served
				p.cluster.CreateTopic("a", "")
				p.do(p.Init(time.Minute), nil)
				for i := range 25 { // so that the decision needs another block
					p.do(p.AddGroup(fmt.Sprintf("%0200d", i)), nil)
				}
				p.do(p.AddGroup("g"), nil)
				p.do(p.CommitOffset("g", "a", 0), nil)
				nc, err := p.cluster.DialContext(t.Context(), "tcp", b.Kafka)
				scenario.Must(t, err)
				for conn, code := kafkaconn.New(t, nc), int16(0); code == 0; {
					code = kafkaconn.Code(conn.Ask(p.Produce("a", 0, strings.Repeat("x", 400_000))))
				}
				<-time.After(5 * time.Second) // prepared space is released
				b.FillDisk(0)
				scenario.Ask(t, b, "SEND a x", "-ERR STORAGE_FULL")
				scenario.Ask(t, b, "TOPIC TRIM a/0@latest", "-ERR OFFSET_OUT_OF_RANGE 'a/0 is trimmed only up to offset 0, where an open transaction")
				if strings.HasSuffix(end, "restart") {
					b.Kill()
					b.Start()
					scenario.AwaitAnswer(t, b, "TXN INFO shop", `"state":"open"`)
				}
				if end == "timeout" {
					<-time.After(time.Minute)
				} else {
					scenario.Ask(t, b, "TXN ABORT shop", "DATA")
				}
				scenario.Ask(t, b, "TOPIC TRIM a/0@latest", "+OK")
				scenario.AwaitAnswer(t, b, "TXN LIST", `"transactions":[]`)
				<-time.After(10 * time.Second)
				scenario.Ask(t, b, "SEND a after", "+OK")
			})
		})
	}
}

func TestTransactionThatBeginsOnAFullDiskGetsNoReserve(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{Alone: true, DiskBytes: 64 << 20}, true)
		b := p.served
		p.cluster.CreateTopic("a", "")
		p.write("a", "first")
		p.do(p.End(true), nil)
		for range 2 { // again after prepared space was released
			<-time.After(5 * time.Second)
			b.FillDisk(0)
			scenario.Ask(t, b, fmt.Sprintf("PUB a 900000\r\n%s", strings.Repeat("x", 900_000)), "-ERR")
		}
		p.do(p.AddPartition("a", 0), kerr.CoordinatorNotAvailable)
		p.do(p.End(false), kerr.CoordinatorNotAvailable)
		if n := storedMarkers(b); n != 1 {
			t.Errorf("there are %d markers", n)
		}
	})
}
