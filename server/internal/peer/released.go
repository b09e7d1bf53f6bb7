package peer

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// Brokers before the level with users have a handshake of three lines, without TLS and with one secret:
//
//	PEER {"cluster":…,"broker":…,"incarnation":…,"level":…,"nonce":…}
//	PEER {"cluster":…,"broker":…,"incarnation":…,"level":…,"nonce":…,"proof":…}
//	PEER {"proof":…}
//
// Its second line lets a stranger test guesses of the secret. So it is used only with a broker that knows no other, and
// only while the level of the cluster allows such brokers.

const tooOld = "the cluster no longer accepts the handshake of versions before 0.3.0; upgrade the broker"

func (h *handshake) allowsReleased() bool { return h.Released != nil && h.Released() }

func (h *handshake) proveReleased(side string, dialer, listener *hello) string {
	mac := hmac.New(sha256.New, h.Secrets[0])
	for _, one := range []*hello{dialer, listener} {
		_, _ = fmt.Fprintf(mac, "%s %s %d %d %s\n", side, one.Cluster, one.Broker, one.Incarnation, one.Nonce)
	}
	return hex.EncodeToString(mac.Sum(nil))
}

// greetReleased answers the second line.
func (h *handshake) greetReleased(other *hello) error {
	switch {
	case !h.allowsReleased():
		return fmt.Errorf("%w: %s", ErrRefused, tooOld)
	case h.me.Relay: // the other broker would take it for a replacement of the link
		return fmt.Errorf("%w: it has returned to an earlier version", ErrRefused)
	case !isProof(other.Proof, h.proveReleased("listener", &h.me, other)):
		return fmt.Errorf("%w: %s", ErrRefused, otherSecret)
	}
	return writeHello(h.nc, &hello{Proof: h.proveReleased("dialer", &h.me, other)})
}

// acceptReleased answers the first line.
func (h *handshake) acceptReleased(first *hello) error {
	if !h.allowsReleased() || first.Relay {
		return h.refuse(tooOld)
	}
	h.me = hello{Identity: h.me.Identity, Nonce: h.me.Nonce}
	h.me.Proof = h.proveReleased("listener", first, &h.me)
	if err := writeHello(h.nc, &h.me); err != nil {
		return err
	}
	last, err := readHello(h.in)
	if err != nil {
		return fmt.Errorf("broker %d has not finished the handshake; does it have another cluster.secret_file? %w", first.Broker, err)
	}
	if !isProof(last.Proof, h.proveReleased("dialer", first, &h.me)) {
		return h.refuse(otherSecret)
	}
	return nil
}
