package transcript

import (
	"net"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// fakeSessions are the sessions that tlfake must pass. Its scope is fixed, so the session of a new feature is not added.
var fakeSessions = []string{
	"addresses.txt", "badheaders.txt", "chain.txt", "duplicates.txt", "errors.txt", "framing.txt", "headers.txt",
	"http.txt", "idempotent.txt", "keys.txt", "nullvalues.txt", "pipelining.txt", "positions.txt", "queue.txt",
	"quiet.txt", "refused.txt", "resting.txt", "send.txt", "subjects.txt", "topiclife.txt", "unacked.txt",
	"unsublast.txt", "unsubmax.txt", "waiting.txt", "years.txt",

	"SPEC.md/Responses and their order a", "SPEC.md/BRIDGE a", "SPEC.md/CLUSTER a", "SPEC.md/CLUSTER b",
	"SPEC.md/Consumer groups a", "SPEC.md/Duplicates a", "SPEC.md/Expectations a", "SPEC.md/FETCH a",
	"SPEC.md/Framing a", "SPEC.md/GET a", "SPEC.md/GROUP a", "SPEC.md/HELP a", "SPEC.md/HPUB a",
	"SPEC.md/Live subjects a", "SPEC.md/METADATA a", "SPEC.md/Names and addresses a", "SPEC.md/Not supported yet a",
	"SPEC.md/OFFSETS a", "SPEC.md/PRODUCERID a", "SPEC.md/PUB a", "SPEC.md/QUIT a", "SPEC.md/Queue groups a",
	"SPEC.md/Queue groups b", "SPEC.md/Queue subscriptions that own partitions a", "SPEC.md/Recorded subjects a",
	"SPEC.md/Recorded subjects b", "SPEC.md/Records and headers a", "SPEC.md/SEND a", "SPEC.md/SUB a",
	"SPEC.md/Start of a connection a", "SPEC.md/Start of a connection b", "SPEC.md/TOPIC a",
	"SPEC.md/The text protocol a", "SPEC.md/Topic settings a", "SPEC.md/UNSUB a",

	"README.md/Type the protocol a",
}

// The test replays against tlfake the sessions in fakeSessions, which the real server must pass too.
func TestTheFakeServerPassesTheSameSessions(t *testing.T) {
	all := sessions(t)
	for _, name := range fakeSessions {
		t.Run(name, func(t *testing.T) {
			text := all[name]
			if text == "" {
				t.Fatal("there is no such session; if its file or heading has a new name, change it in fakeSessions")
			}
			t.Parallel()
			for how, p := range ways() {
				t.Run(how, func(t *testing.T) {
					s, err := tlfake.New()
					if err != nil {
						t.Fatal(err)
					}
					defer s.Close()
					p.dial = func() (net.Conn, error) { return net.DialTimeout("tcp", s.Address(), harness.Patience) }
					if err := p.play(text); err != nil {
						t.Error(err)
					}
				})
			}
		})
	}
}
