package trunkline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

// offlineTopic returns a cluster of three brokers with the topic t. Each of its six partitions has two records, old and
// new. Broker 3 is offline, and with it the partitions 2 and 5.
func offlineTopic(t *testing.T, opts ...Option) (*tlfake.Server, *Client) {
	t.Helper()
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(3), tlfake.WithPartitions(6)}, opts...)
	publishToAll(t, c, "old", 0, 1, 2, 3, 4, 5)
	publishToAll(t, c, "new", 0, 1, 2, 3, 4, 5)
	s.SetOffline(3, true)
	return s, c
}

func publishToAll(t *testing.T, c *Client, value string, partitions ...int) {
	t.Helper()
	for _, id := range partitions {
		if _, err := c.PublishSync(longContext(t), fmt.Sprintf("t/%d", id), &Message{Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
	}
}

// receive returns the next n records of a subscription, sorted, and how often it has reported offline partitions.
func receive(t *testing.T, sub *Subscription, n int) (got []string, reports int) {
	t.Helper()
	if n == 0 {
		return nil, 0
	}
	for r, err := range sub.Messages(longContext(t)) {
		var server *ServerError
		switch {
		case err == nil:
			got = append(got, fmt.Sprintf("%d %s", r.Partition, r.Value))
		case errors.As(err, &server) && server.Async && errors.Is(err, ErrUnavailable) &&
			strings.Contains(err.Error(), "t/2 cannot be read now: broker 3 cannot be reached"):
			reports++
		default:
			t.Fatal(err)
		}
		if len(got) == n {
			break
		}
	}
	slices.Sort(got)
	return got, reports
}

func TestSubscribeDeliversOtherPartitionsWhileOneIsOffline(t *testing.T) {
	for _, tc := range []struct {
		addr          string
		first, second []string // while broker 3 is offline, and when it has returned
	}{
		{"t@earliest", []string{"0 new", "0 old", "1 new", "1 old", "3 new", "3 old", "4 new", "4 old"}, []string{"2 new", "2 old", "5 new", "5 old"}},
		{"t@-1", []string{"0 new", "1 new", "3 new", "4 new"}, []string{"2 new", "5 new"}},
		{"t@1", []string{"0 new", "1 new", "3 new", "4 new"}, []string{"2 new", "5 new"}},
		{"t@1h", []string{"0 new", "0 old", "1 new", "1 old", "3 new", "3 old", "4 new", "4 old"}, []string{"2 new", "2 old", "5 new", "5 old"}},
		{"t", nil, nil},
		{"t/2@earliest", nil, []string{"2 new", "2 old"}},
	} {
		for _, cut := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s cut=%v", tc.addr, cut), func(t *testing.T) {
				t.Parallel()
				s, c := offlineTopic(t)
				sub := subscribe(t, c, tc.addr)
				got, reports := receive(t, sub, len(tc.first))
				if !slices.Equal(got, tc.first) {
					t.Errorf("got %q, want %q", got, tc.first)
				}
				online, all := []int{0, 1, 3, 4}, []int{0, 1, 2, 3, 4, 5}
				if strings.Contains(tc.addr, "/") {
					online, all = nil, []int{2}
				}
				publishToAll(t, c, "later", online...)
				got, more := receive(t, sub, len(online))
				reports += more
				for i, id := range online {
					if got[i] != fmt.Sprintf("%d later", id) {
						t.Errorf("got %q", got)
					}
				}
				if len(online) == 0 {
					for _, err := range sub.Messages(longContext(t)) {
						if !errors.Is(err, ErrUnavailable) {
							t.Fatal(err)
						}
						reports++
						break
					}
				}
				if cut {
					s.Disconnect()
					if _, err := c.Metadata(longContext(t)); err != nil { // the client's own link is connected again
						t.Fatal(err)
					}
				}
				s.SetOffline(3, false)
				got, more = receive(t, sub, len(tc.second))
				reports += more
				if !slices.Equal(got, tc.second) {
					t.Errorf("after the return: got %q, want %q", got, tc.second)
				}
				for range 3 {
					publishToAll(t, c, "last", all...)
					got, more = receive(t, sub, len(all))
					reports += more
					for i, id := range all {
						if got[i] != fmt.Sprintf("%d last", id) {
							t.Errorf("got %q", got)
						}
					}
				}
				if reports != 1 {
					t.Errorf("offline partitions were reported %d times", reports)
				}
			})
		}
	}
}

func TestSubscribeWithoutRetryReturnsOfflinePartition(t *testing.T) {
	_, c := offlineTopic(t, WithoutRetry())
	if _, err := c.Subscribe(context.Background(), "t"); !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

func TestConsumerReadsOtherPartitionsWhileOneIsOffline(t *testing.T) {
	for addr, want := range map[string]int{"t@earliest": 2, "t@1": 1, "t": 0} { // records in each partition
		t.Run(addr, func(t *testing.T) {
			s, c := offlineTopic(t)
			r, err := c.NewConsumer(longContext(t), []string{addr})
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			next := func(n int) {
				t.Helper()
				for range n {
					if _, err := r.Poll(longContext(t), 1); err != nil {
						t.Fatal(err)
					}
				}
			}
			next(4 * want)
			s.SetOffline(3, false)
			next(2 * want)
			publishToAll(t, c, "last", 0, 1, 2, 3, 4, 5)
			next(6)
			for _, p := range r.Partitions() {
				if p.Position != 3 {
					t.Errorf("partition %d: position %d", p.Partition, p.Position)
				}
			}
		})
	}
	_, c := offlineTopic(t)
	if _, err := c.NewConsumer(longContext(t), []string{"t@earliest"}, UntilLatest()); !errors.Is(err, ErrUnavailable) {
		t.Errorf("with UntilLatest: %v", err)
	}
}
