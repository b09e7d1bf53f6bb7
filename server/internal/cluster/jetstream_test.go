package cluster

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

func TestParseMessageReadsBothKinds(t *testing.T) {
	const released = "\x00\x03\x00\x02subre"
	for kind, test := range map[peer.Kind]struct{ head, want string }{
		peer.KindJetStream:     {released, "sub re payload "},
		peer.KindJetStreamUser: {"\x00\x05alice" + released, "sub re payload alice"},
	} {
		if m, ok := parseMessage(kind, []byte(test.head+"payload")); !ok || fmt.Sprintf("%s %s %s %s", m.Subject, m.Reply, m.Payload, m.User) != test.want {
			t.Errorf("kind %d: got %+v", kind, m)
		}
		for n := range len(test.head) {
			if _, ok := parseMessage(kind, []byte(test.head[:n])); ok {
				t.Errorf("kind %d: %d bytes are accepted", kind, n)
			}
		}
	}
}
