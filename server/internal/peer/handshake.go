package peer

import (
	"bufio"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// The handshake has three lines after the server's INFO. The broker that dials sends the first:
//
//	PEER {"cluster":…,"broker":…,"incarnation":…,"level":…,"nonce":…}
//	PEER {"cluster":…,"broker":…,"incarnation":…,"level":…,"nonce":…,"proof":…}
//	PEER {"proof":…}
//
// Then both sides send messages. A proof is made of both nonces, so a recorded one has no use. The secret itself is
// never sent. The connection is not encrypted.
type hello struct {
	Identity
	Nonce string `json:"nonce,omitempty"`
	Proof string `json:"proof,omitempty"`
}

// Verb begins each line of the handshake.
const Verb = "PEER"

// lineMax limits a line of the handshake and INFO.
const lineMax = 16 << 10

// IsForReplication reports whether the first line of a handshake has Identity.Replication.
func IsForReplication(args []byte) bool {
	var first hello
	return json.Unmarshal(args, &first) == nil && first.Replication
}

func newNonce() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails, by its contract
	return hex.EncodeToString(b[:])
}

// prove returns the proof of one side that it knows the secret.
func prove(secret []byte, side string, dialer, listener *hello) string {
	mac := hmac.New(sha256.New, secret)
	for _, h := range []*hello{dialer, listener} {
		_, _ = fmt.Fprintf(mac, "%s %s %d %d %s\n", side, h.Cluster, h.Broker, h.Incarnation, h.Nonce)
	}
	return hex.EncodeToString(mac.Sum(nil))
}

func isProof(proof, wanted string) bool { return hmac.Equal([]byte(proof), []byte(wanted)) }

func writeHello(nc net.Conn, h *hello) error {
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(nc, "%s %s\r\n", Verb, text)
	return err
}

// readHello reads the next line of the handshake and skips INFO.
func readHello(in *bufio.Reader) (hello, error) {
	for {
		text, err := in.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return hello{}, fmt.Errorf("%w: the line is too long", errMessage)
		}
		if err != nil {
			return hello{}, err
		}
		verb, rest, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
		switch verb {
		case "INFO":
			continue
		case Verb:
			var h hello
			if err := json.Unmarshal([]byte(rest), &h); err != nil {
				return hello{}, fmt.Errorf("%w: %w", errMessage, err)
			}
			return h, nil
		case "-ERR":
			return hello{}, fmt.Errorf("%w: %s", ErrRefused, rest)
		}
		return hello{}, fmt.Errorf("%w: %.80q is not of a broker", errMessage, text)
	}
}

// handshake is one side of a handshake.
type handshake struct {
	nc     net.Conn
	in     *bufio.Reader
	own    Identity
	secret []byte
}

// dial connects to a broker. Both sides prove that they belong to the cluster.
func dial(address string, own Identity, broker int32, secret []byte) (*wire, error) {
	nc, err := net.DialTimeout("tcp", address, dialTime)
	if err != nil {
		return nil, markVacant(err)
	}
	in := bufio.NewReaderSize(nc, lineMax)
	if err := (&handshake{nc, in, own, secret}).greet(broker); err != nil {
		_ = nc.Close()
		return nil, err
	}
	return newWire(nc, in), nil
}

// greet sends the first line to a broker with this id.
func (h *handshake) greet(broker int32) error {
	_ = h.nc.SetDeadline(time.Now().Add(dialTime))
	me := hello{Identity: h.own, Nonce: newNonce()}
	err := writeHello(h.nc, &me)
	if err == nil {
		_, err = h.in.Peek(1)
	}
	if err != nil {
		return markVacant(err)
	}
	other, err := readHello(h.in)
	switch {
	case err != nil:
		return err
	case other.Cluster != h.own.Cluster || other.Broker != broker:
		return fmt.Errorf("%w: there is broker %d of cluster %.40s", ErrRefused, other.Broker, other.Cluster)
	case !isProof(other.Proof, prove(h.secret, "listener", &me, &other)):
		return fmt.Errorf("%w: it has another secret; use the same cluster.secret_file for all brokers", ErrRefused)
	}
	return writeHello(h.nc, &hello{Proof: prove(h.secret, "dialer", &me, &other)})
}

// accept answers the first line of the handshake.
func (h *handshake) accept(first hello) error {
	me := hello{Identity: h.own, Nonce: newNonce()}
	if first.Cluster != h.own.Cluster {
		return refuse(h.nc, fmt.Sprintf("this broker belongs to cluster %.40s", h.own.Cluster))
	}
	me.Proof = prove(h.secret, "listener", &first, &me)
	if err := writeHello(h.nc, &me); err != nil {
		return err
	}
	last, err := readHello(h.in)
	if err != nil {
		return fmt.Errorf("broker %d has not finished the handshake; does it have another cluster.secret_file? %w", first.Broker, err)
	}
	if !isProof(last.Proof, prove(h.secret, "dialer", &first, &me)) {
		return refuse(h.nc, "the secret is another one; use the same cluster.secret_file for all brokers")
	}
	return nil
}

func refuse(nc net.Conn, why string) error {
	_, err := io.WriteString(nc, "-ERR NOT_SUPPORTED '"+why+"'\r\n")
	return errors.Join(fmt.Errorf("%w: %s", ErrRefused, why), err)
}
