package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// The readers of the client's connection and of the connections between brokers write a lone record themselves.
func TestLoneWriteOnAFrozenDiskDelaysNoOtherMessage(t *testing.T) {
	for _, alone := range []bool{true, false} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{Alone: alone})
			scenario.Ask(t, c.Brokers[0], "TOPIC CREATE t partitions=1", "+OK")
			for i, b := range c.Brokers {
				scenario.Ask(t, b, "SEND t first", "+OK")
				l, subscriber := b.Line(), c.Brokers[(i+1)%len(c.Brokers)].Line()
				subscriber.Ask("SUB _INBOX.live 1")
				<-time.After(time.Second)
				for _, frozen := range c.Brokers {
					time.AfterFunc(200*time.Millisecond, frozen.FreezeDisk())
				}
				begin := time.Now()
				l.Send("SEND t second\r\n")
				<-time.After(time.Millisecond)
				l.Send("PUB _INBOX.live 2\r\nhi\r\n")
				if got := subscriber.Read(); !strings.HasPrefix(got, "MSG _INBOX.live ") || time.Since(begin) > 50*time.Millisecond {
					t.Errorf("from broker %d, the subscriber gets %q after %s", b.ID, got, time.Since(begin))
				}
				if got := l.Read(); !strings.HasPrefix(got, fmt.Sprintf("+OK t/0@%d", 2*i+1)) {
					t.Errorf("broker %d answers %q", b.ID, got)
				}
			}
		})
	}
}

func TestKafkaAnswersKeepTheirOrderAfterALoneWriteOnAFrozenDisk(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t partitions=1", "+OK")
		k := kafkaAt(t, c, b)
		k.Ask(kafkaconn.Produce("t", 0, kafkaconn.Batch("first")))
		time.AfterFunc(time.Second, b.FreezeDisk())
		values := []string{"small", strings.Repeat("large", 5000), "small"}
		for _, value := range values {
			k.Send(kafkaconn.Produce("t", 0, kafkaconn.Batch(value)))
			<-time.After(100 * time.Millisecond)
		}
		for i := range values {
			res, err := k.Receive()
			scenario.Must(t, err)
			if got := res.(*kmsg.ProduceResponse).Topics[0].Partitions[0]; got.ErrorCode != 0 || got.BaseOffset != int64(i+1) {
				t.Errorf("answer %d is %+v", i, got)
			}
		}
	})
}
