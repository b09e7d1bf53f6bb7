package peer

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// The handshake has four lines. The broker that dials sends the first, without waiting for INFO:
//
//	PEER {"cluster":…,"broker":…,"incarnation":…,"level":…,"version":2,"nonce":…,"tls":…}
//	PEER {"cluster":…,"broker":…,"incarnation":…,"level":…,"version":2,"nonce":…,"tls":…}
//	    the handshake of TLS, if both sides have it
//	PEER {"proofs":[…]}
//	PEER {"proofs":[…]}
//
// The dialer proves first, so a connecting stranger gets nothing that depends on the secret. A proof covers the first
// two lines and the TLS session. So it has no use on another connection, and the offer of TLS cannot be removed.
type hello struct {
	Identity
	Version int      `json:"version,omitempty"`
	Nonce   string   `json:"nonce,omitempty"`
	TLS     bool     `json:"tls,omitempty"`
	Relay   bool     `json:"relay,omitempty"`  // the text protocol follows, on behalf of a client
	Probe   bool     `json:"probe,omitempty"`  // the dialer only asks for the id of the listener
	Proofs  []string `json:"proofs,omitempty"` // one for each secret of the dialer; one of the listener

	Inquiry string `json:"inquiry,omitempty"` // in the first line; see Mesh.Inquire
	Reply   string `json:"reply,omitempty"`   // to the inquiry, in the last line

	text []byte // as it was sent
}

const (
	// Verb begins each line of the handshake.
	Verb = "PEER"
	// version is that of the handshake.
	version = 2
	// lineMax limits a line of the handshake and INFO.
	lineMax = 16 << 10
	// secretsMax limits the guesses of one connection.
	secretsMax = 2
)

// Trust decides which connections count as those of brokers.
type Trust struct {
	Secrets  [][]byte       // the current one, and during a change the old one
	TLS      *transport.TLS // nil: this broker has none
	LevelMin int            // the lowest level that another broker must support
}

// Reasons for a refusal.
const (
	otherSecret = "it has another secret; use the same cluster.secret_file for all brokers, and cluster.old_secret_file to change it"
	tooOld      = "one broker is older than 0.7.0, and cannot run beside the other; stop it and upgrade it"
	needsTLS    = "one broker requires TLS and the other has none; give both a tls.cert_file, or set tls.allow_plain until they have"
)

// IsForReplication reports whether the first line of a handshake has Identity.Replication.
func IsForReplication(args []byte) bool {
	first, err := parseHello(args)
	return err == nil && first.Replication
}

func parseHello(text []byte) (h hello, _ error) {
	if err := json.Unmarshal(text, &h); err != nil {
		return hello{}, fmt.Errorf("%w: %.200s", errMessage, err.Error())
	}
	h.text = bytes.Clone(text)
	return h, nil
}

func writeHello(nc net.Conn, h *hello) (err error) {
	if h.text, err = json.Marshal(h); err == nil {
		_, err = fmt.Fprintf(nc, "%s %s\r\n", Verb, h.text)
	}
	return err
}

// readHello reads the next line of the handshake and skips INFO.
func readHello(in *bufio.Reader) (hello, error) {
	for {
		verb, rest, err := readLine(in)
		switch {
		case err != nil:
			return hello{}, err
		case verb == Verb:
			return parseHello(rest)
		case verb == "-ERR":
			return hello{}, fmt.Errorf("%w: %.300s", ErrRefused, rest)
		case verb != "INFO":
			return hello{}, fmt.Errorf("%w: %.80q is not of a broker", errMessage, verb)
		}
	}
}

// readLine returns the first word of a line and the rest, which is valid until the next read.
func readLine(in *bufio.Reader) (verb string, rest []byte, _ error) {
	text, err := in.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		err = fmt.Errorf("%w: the line is too long", errMessage)
	}
	word, rest, _ := bytes.Cut(bytes.TrimSpace(text), []byte(" "))
	return string(word), rest, err
}

// handshake is one side of a handshake.
type handshake struct {
	Trust
	nc      net.Conn // changes when TLS starts
	in      *bufio.Reader
	me      hello
	binding []byte // identifies the TLS session; nil: there is none
	reply   string // to the dialer's inquiry
}

func newHandshake(nc net.Conn, own Identity, t Trust) *handshake {
	_ = nc.SetDeadline(time.Now().Add(dialTime)) // on a closed connection the next call fails too
	return &handshake{Trust: t, nc: nc, in: bufio.NewReaderSize(nc, lineMax), me: hello{Identity: own, Version: version, Nonce: rand.Text(), TLS: t.TLS != nil}}
}

// target is the broker to dial.
type target struct {
	broker  int32
	address string
	relay   bool
	inquiry string
}

// dial connects to a broker. Both sides prove that they belong to the cluster.
func (o Options) dial(ctx context.Context, to target) (*handshake, error) {
	limit, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	nc, err := o.Dialer.DialContext(limit, "tcp", to.address)
	if err != nil {
		return nil, markVacant(err)
	}
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	h := newHandshake(nc, o.Self(), o.Trust)
	if err := h.greet(to); err != nil {
		_ = nc.Close()
		return nil, err
	}
	return h, nil
}

// greet is the side of the dialer.
func (h *handshake) greet(to target) error {
	h.me.Relay = to.relay
	h.me.Inquiry = to.inquiry
	err := writeHello(h.nc, &h.me)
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
	case other.Cluster != h.me.Cluster || other.Broker != to.broker:
		return fmt.Errorf("%w: there is broker %d of cluster %.40s", ErrRefused, other.Broker, other.Cluster)
	case h.TLS.IsRequired() && !other.TLS:
		return fmt.Errorf("%w: %s", ErrRefused, needsTLS)
	case other.Level < h.LevelMin:
		return fmt.Errorf("%w: %s", ErrRefused, tooOld)
	}
	host, _, _ := net.SplitHostPort(to.address) // it was dialled
	if err := h.startTLS(&other, func(c *transport.Conn) error { return c.Connect(h.TLS.ForBroker(host)) }); err != nil {
		return err
	}
	if err := writeHello(h.nc, &hello{Proofs: h.prove("dialer", &h.me, &other)}); err != nil {
		return err
	}
	last, err := readHello(h.in)
	if err == nil && match(last.Proofs, h.prove("listener", &h.me, &other)) < 0 {
		err = fmt.Errorf("%w: %s", ErrRefused, otherSecret)
	}
	h.reply = last.Reply
	return err
}

// errProbed ends the connection of a probe.
var errProbed = errors.New("it has only asked for the id of this broker")

// accept is the side of the listener. It returns the first line, of which args is the text after the verb.
func (h *handshake) accept(args []byte) (first hello, _ error) {
	first, err := parseHello(args)
	switch {
	case err != nil:
		return first, h.refuse("the greeting of a broker cannot be read")
	case first.Probe:
		return first, errors.Join(errProbed, writeHello(h.nc, &h.me))
	case first.Cluster != h.me.Cluster:
		return first, h.refuse(fmt.Sprintf("this broker belongs to cluster %.40s", h.me.Cluster))
	case h.TLS.IsRequired() && !first.TLS:
		return first, h.refuse(needsTLS)
	case first.Level < h.LevelMin:
		return first, h.refuse(tooOld)
	}
	if err := writeHello(h.nc, &h.me); err != nil {
		return first, err
	}
	if err := h.startTLS(&first, func(c *transport.Conn) error { return c.Accept(h.TLS.ForBroker("")) }); err != nil {
		return first, err
	}
	third, err := readHello(h.in)
	if err != nil {
		return first, fmt.Errorf("the handshake was not finished: %w", err)
	}
	shared := match(third.Proofs, h.prove("dialer", &first, &h.me))
	if shared < 0 {
		return first, h.refuse(otherSecret)
	}
	return first, writeHello(h.nc, &hello{Proofs: h.prove("listener", &first, &h.me)[shared : shared+1], Reply: h.reply})
}

// startTLS encrypts the rest of the connection if both sides have TLS.
func (h *handshake) startTLS(other *hello, begin func(*transport.Conn) error) error {
	if !h.me.TLS || !other.TLS {
		return nil
	}
	secured := transport.NewConn(h.nc)
	err := begin(secured)
	if err == nil {
		state := secured.ConnectionState()
		h.binding, err = state.ExportKeyingMaterial("EXPORTER-Channel-Binding", nil, sha256.Size) // RFC 9266
	}
	if err != nil {
		return fmt.Errorf("TLS between brokers: %w", err)
	}
	h.nc = secured
	h.in.Reset(secured) // drops plain text that was sent ahead
	return nil
}

// prove returns the proofs of one side, in the order of the secrets.
func (h *handshake) prove(side string, dialer, listener *hello) (proofs []string) {
	for _, secret := range h.Secrets {
		mac := hmac.New(sha256.New, secret)
		_, _ = fmt.Fprintf(mac, "version %d %s %x\n%s\n%s\n", version, side, h.binding, dialer.text, listener.text)
		proofs = append(proofs, hex.EncodeToString(mac.Sum(nil)))
	}
	return proofs
}

// match returns the index of the first valid proof that the other side has sent, or -1.
func match(sent, valid []string) int {
	return slices.IndexFunc(valid, func(wanted string) bool {
		return len(sent) <= secretsMax && slices.ContainsFunc(sent, func(proof string) bool { return isProof(proof, wanted) })
	})
}

func isProof(proof, wanted string) bool { return hmac.Equal([]byte(proof), []byte(wanted)) }

func (h *handshake) refuse(why string) error {
	_, err := io.WriteString(h.nc, "-ERR NOT_SUPPORTED '"+why+"'\r\n")
	return errors.Join(fmt.Errorf("%w: %s", ErrRefused, why), err)
}

// Identify returns the cluster and id that the server at the other end claims. Both are zero if it is no broker. It needs
// neither the secret nor TLS.
func Identify(nc net.Conn) (Identity, error) {
	if err := writeHello(nc, &hello{Probe: true}); err != nil { // a server that expects TLS first sends no INFO
		return Identity{}, err
	}
	_, rest, err := readLine(bufio.NewReaderSize(nc, lineMax))
	var answer struct {
		Identity           // of PEER
		Trunkline Identity // of INFO
	}
	if err != nil || json.Unmarshal(rest, &answer) != nil {
		return Identity{}, err
	}
	return cmp.Or(answer.Trunkline, answer.Identity), nil
}
