package cluster

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestEveryBrokerServesEveryPartition(t *testing.T) {
	t.Parallel() // they mostly wait
	brokers := start(t, 3)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=6", "+OK orders")
	for i, b := range brokers { // at once, without a pause
		for id := range 6 {
			ask(t, b, fmt.Sprintf("SEND orders/%d by-%d", id, i), fmt.Sprintf("+OK orders/%d@%d disk", id, i))
		}
	}
	for _, b := range brokers {
		for id := range 6 {
			if got := read(t, b, fmt.Sprintf("orders/%d", id), 10); !slices.Equal(got, []string{"by-0", "by-1", "by-2"}) {
				t.Errorf("partition %d has %q", id, got)
			}
		}
	}
	ask(t, brokers[1], "TOPIC ALTER orders partitions=9 accept_reorder=true", "+OK orders")
	ask(t, brokers[2], "SEND orders/8 new", "+OK orders/8@0 disk")
	ask(t, brokers[0], "TOPIC DELETE orders", "+OK orders")
	for _, b := range brokers {
		ask(t, b, "GET orders", "-ERR UNKNOWN_TOPIC")
	}
	ask(t, brokers[2], "SEND orders again", "+OK orders/0@0 disk")
	if got := read(t, brokers[1], "orders", 10); !slices.Equal(got, []string{"again"}) {
		t.Errorf("the new topic has %q", got)
	}
}

func TestSubscriptionFollowsPartitionsOfAllBrokers(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "+OK orders")
	sub := brokers[1].Dial()
	if got := sub.Ask("SUB orders 1"); got != "+OK" {
		t.Fatal(got)
	}
	seen := map[string]bool{}
	for round := range 3 {
		for id := range 3 {
			ask(t, brokers[(round+id)%3], fmt.Sprintf("SEND orders/%d r%d-p%d", id, round, id), "+OK")
		}
		for range 3 {
			head, value := sub.Read(), sub.Read()
			if !strings.HasPrefix(head, "MSG orders/") || seen[value] {
				t.Errorf("got %q %q", head, value)
			}
			seen[value] = true
		}
	}
}

func TestPartitionsOfAKilledBrokerReturnWithIt(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=3 replicas=1", "+OK orders")
	for id := range 3 {
		ask(t, brokers[0], fmt.Sprintf("SEND orders/%d before", id), "+OK")
	}
	sub := brokers[0].Dial()
	if got := sub.Ask("SUB orders 1"); got != "+OK" {
		t.Fatal(got)
	}
	offline := slices.Index(leadersOf(t, brokers[0], "orders"), 2)
	brokers[1].Kill()
	ask(t, brokers[2], fmt.Sprintf("SEND orders/%d during", offline), fmt.Sprintf("-ERR STORAGE_UNAVAILABLE 'orders/%d is offline: broker 2 cannot be reached", offline))
	ask(t, brokers[2], "TOPIC CREATE new partitions=4", "+OK new") // on the others
	for id := range 4 {
		ask(t, brokers[0], fmt.Sprintf("SEND new/%d x", id), "+OK")
	}
	down := 0
	for id := range 3 {
		c := brokers[0].Dial()
		if got := c.Ask(fmt.Sprintf("SEND orders/%d during", id)); strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") && strings.Contains(got, "broker 2") {
			down++
		} else if !strings.HasPrefix(got, "+OK") {
			t.Error(got)
		}
	}
	for range 6 {
		ask(t, brokers[0], "SEND orders anywhere", "+OK orders/")
	}
	if down != 1 {
		t.Errorf("%d partitions are offline", down)
	}
	for _, want := range []string{
		"trunkline_ready 1\n", `trunkline_broker_up{broker="2"} 0`, `trunkline_broker_up{broker="3"} 1`,
		`trunkline_partitions{state="online"} 3`, `trunkline_partitions{state="offline"} 0`, // its own ones
	} {
		if got := metrics(t, brokers[0]); !strings.Contains(got, want) {
			t.Errorf("/metrics has no %s", want)
		}
	}
	brokers[1].Restart()
	connected(t, brokers...)
	for id := range 3 {
		ask(t, brokers[2], fmt.Sprintf("SEND orders/%d after", id), "+OK")
	}
	for n := map[string]int{}; n["after"] < 3; {
		sub.Read()
		n[sub.Read()]++
	}
	harness.Eventually(t, "all records are read", func() bool { return len(read(t, brokers[2], "orders", 100)) == 14 })
}

func metrics(t *testing.T, s *harness.Server) string {
	t.Helper()
	got, err := http.Get("http://" + s.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = got.Body.Close() }()
	text, err := io.ReadAll(got.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
