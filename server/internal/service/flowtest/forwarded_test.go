//go:build linux || darwin

package flowtest

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

func TestForwardedAcksKeepTheirUsersGroupsAndOrder(t *testing.T) {
	w := start(t)
	values := strings.Fields("0 1 2 3 4 5 6 7 8 9")
	s, replies := w.stream("", values...), map[string][]string{}
	for _, name := range []string{"c", "d"} {
		w.fails(w.createConsumer(`{"durable_name":"`+name+`","ack_policy":"explicit","ack_wait":3600000000000}`), 0)
		in := w.pull(name, streams.PullRequest{Batch: len(values)})
		for _, value := range values {
			replies[name] = append(replies[name], in.expect(value).reply)
		}
	}
	c, d := replies["c"], replies["d"]
	pending := func(name string, want int) {
		t.Helper()
		if info, fault := s.Consumer(t.Context(), w.client, "S", name); fault != nil || int(info.AckPending) != want {
			t.Errorf("%s has %d pending acknowledgements, want %d; %v", name, info.AckPending, want, fault)
		}
	}
	api := jsapi.New(w.svc, w.streams, nil, quiet)
	api.ServeAcks(t.Context(), 2, func(yield func(*jetstream.Message) bool) {
		send := func(user, payload string, subjects ...string) {
			for _, subject := range subjects {
				yield(&jetstream.Message{User: user, Subject: []byte(subject), Payload: []byte(payload)})
			}
		}
		w.allow("consume topic:S", "consume group:S:c")
		send("alice", "+ACK", c[0], c[1], c[2], c[3]+".1", d[0], c[3])
		send("alice", "+WPI", c[9])
		pending("c", 6)
		pending("d", 10)

		send("alice", "+ACK", c[4], c[5])
		send("nobody", "+ACK", c[6])
		pending("c", 4)

		send("alice", "+ACK", c[6])
		w.allow("consume topic:S")
		send("alice", "+ACK", c[7], c[8])
		send(access.Local, "+ACK", d[0], d[1], d[2])
	})
	pending("c", 3)
	pending("d", 7)
}
