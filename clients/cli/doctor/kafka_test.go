package doctor

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestKafkaWarnsOfAnAddressThatCannotBeReached(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ended, cancel := context.WithCancel(t.Context()) // makes the connection fail
	cancel()
	for _, row := range []struct {
		ctx    context.Context
		inside bool
		want   string
	}{{t.Context(), false, "are sent to"}, {ended, false, "cannot reach"}, {ended, true, "are sent to"}} {
		d := Report{inside: row.inside}
		d.kafka(row.ctx, []trunkline.ClusterBroker{{State: "running", Kafka: l.Addr().String()}, {State: "running"}})
		if len(d.findings) != 1 || !strings.Contains(fmt.Sprint(d.findings), row.want) {
			t.Errorf("got %v, want %q", d.findings, row.want)
		}
	}
}
