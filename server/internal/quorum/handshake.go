package quorum

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// A connection of the mesh begins like other connections between brokers, so that it can use the client port:
//
//	dialer:   PEER {"quorum":1,"broker":2}
//	listener: INFO {…}                       only if its broker has finished starting
//	listener: +QUORUM
//	          TLS, and inside it the streams of yamux
//
// The broker's ID is not authenticated. It only identifies the dialer to a proxy, or in a packet capture.
const (
	// Greeting is the beginning of the dialer's line.
	Greeting = `PEER {"quorum":1,`
	accepted = "+QUORUM\r\n"

	handshakeTimeout = 3 * time.Second
	lineBytesMax     = 16 << 10
)

var errNoQuorum = errors.New("the server there runs without cluster.voters, or that is not its client port")

// dial connects to the plugin at an address with the first key that it accepts.
func (k keys) dial(ctx context.Context, address string, broker int32) (nc net.Conn, err error) {
	for _, config := range k {
		nc, err = dialWithKey(ctx, address, broker, config)
		if !errors.Is(err, errOtherSecret) {
			break
		}
	}
	return nc, err
}

func dialWithKey(ctx context.Context, address string, broker int32, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	keep := context.AfterFunc(ctx, func() { _ = nc.Close() })
	if err := greet(nc, broker); err != nil {
		return nil, err
	}
	secured := tls.Client(nc, config)
	err = secured.HandshakeContext(ctx)
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return nil, errOtherSecret
	}
	if err != nil {
		return nil, err
	}
	keep()
	return secured, nil
}

// greet exchanges the lines before TLS. The listener sends nothing after them, so the buffer can be dropped.
func greet(nc net.Conn, broker int32) error {
	if _, err := fmt.Fprintf(nc, "%s\"broker\":%d}\r\n", Greeting, broker); err != nil {
		return err
	}
	lines := bufio.NewReaderSize(nc, lineBytesMax)
	for {
		line, err := lines.ReadSlice('\n')
		switch {
		case err != nil:
			return err
		case string(line) == accepted:
			return nil
		case !bytes.HasPrefix(line, []byte("INFO ")):
			return errNoQuorum
		}
	}
}

// accept makes the listener's side of the handshake, after the dialer's line.
func (k keys) accept(ctx context.Context, nc net.Conn) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if _, err := io.WriteString(nc, accepted); err != nil {
		return nil, err
	}
	secured := tls.Server(nc, k.forListener())
	return secured, secured.HandshakeContext(ctx)
}

// describeFailure returns why a dial has failed, without details that change with each attempt.
func describeFailure(err error) string {
	_, isUnresolved := errors.AsType[*net.DNSError](err)
	switch {
	case errors.Is(err, errOtherSecret), errors.Is(err, errNoQuorum):
		return err.Error()
	case isUnresolved:
		return "its name does not resolve"
	}
	return noResponse
}

const noResponse = "it does not respond"
