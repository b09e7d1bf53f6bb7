package integration

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestInterruptOfTelnetEndsTheConnection(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	for name, text := range map[string]string{
		"Ctrl-C": "\xff\xf4\xff\xfd\x06", "before a verb": "\xff\xf4\xff\xfd\x06PING\r\n", "in a text": "SEND tel \xe6\xff\xf3\xff\xfd\x06\xac\r\n",
	} {
		l := s.Dial()
		l.Send(text)
		if got := l.Read(); !strings.HasPrefix(got, "\xff\xfc\x06-ERR NOT_SUPPORTED") {
			t.Errorf("%s: %q", name, got)
		}
	}
	scenario.Request(t, s.Dial(), "PUB tel 5\r\n\xff\xf4\xff\xfd\x06", "+OK tel/0@0 disk")
}
