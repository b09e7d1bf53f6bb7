package natslib

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestIsDistinguishesLibrariesFromOtherClients(t *testing.T) {
	for lang, want := range map[string]bool{"": false, "trunkline-go": false, "go": true, "nats.js": true, "python3": true} {
		if Is(lang) != want {
			t.Errorf("%q is a library: %t", lang, !want)
		}
	}
}

// NATS client libraries match these error texts exactly.
func TestConnectionEndedHasTheExactTextsOfNATS(t *testing.T) {
	for _, tt := range []struct {
		err  *errcode.Error
		want string
	}{
		{errcode.New(errcode.BadSize, `"x" is not a size`, ""), "Unknown Protocol Operation"},
		{errcode.Wrap(errcode.BadSize, line.ErrPayload, "too large", ""), "Maximum Payload Violation"},
		{errcode.New(errcode.LineTooLong, "long", ""), "maximum control line exceeded"},
		{errcode.New(errcode.LimitExceeded, "full", ""), "maximum connections exceeded"},
		{errcode.New(errcode.ShuttingDown, "down", ""), ""},
	} {
		if got := ConnectionEnded(tt.err); got != tt.want {
			t.Errorf("%s is told as %q, want %q", tt.err, got, tt.want)
		}
	}
}

func TestRefusedNamesTheSubscription(t *testing.T) {
	e := errcode.New(errcode.NotSupported, "no", "")
	for args, want := range map[int]string{
		1: `Permissions Violation for Subscription to "a" (NOT_SUPPORTED: no)`,
		3: `Permissions Violation for Subscription to "a" using queue "b" (NOT_SUPPORTED: no)`,
	} {
		cmd := line.Command{Verb: line.Sub, Args: [][]byte{[]byte("a"), []byte("b"), []byte("c")}[:args]}
		if got := Refused(&cmd, e); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
