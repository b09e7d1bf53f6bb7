package cluster

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

func TestParseMessageReadsBothKinds(t *testing.T) {
	const released = "\x00\x03\x00\x02subre"
	for kind, test := range map[peer.Kind]struct{ head, want string }{
		peer.KindJetStream:     {released, "sub re payload "},
		peer.KindJetStreamUser: {"\x00\x05alice" + released, "sub re payload alice"},
	} {
		m := &jetstream.Message{User: "earlier", Address: "earlier"}
		if !parseMessage(m, kind, []byte(test.head+"payload")) || m.Address != "" ||
			fmt.Sprintf("%s %s %s %s", m.Subject, m.Reply, m.Payload, m.User) != test.want {
			t.Errorf("kind %d: got %+v", kind, m)
		}
		for n := range len(test.head) {
			if parseMessage(m, kind, []byte(test.head[:n])) {
				t.Errorf("kind %d: %d bytes are accepted", kind, n)
			}
		}
	}
}
