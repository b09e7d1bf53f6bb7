package quorum

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
)

// The first byte of a stream selects the socket of the member to which it leads.
const (
	toPeerSocket   = 'P'
	toClientSocket = 'C'
)

// tunnels carries etcd's connections over the mesh.
type tunnels struct {
	socketDir string
	mesh      *mesh
	local     func() *member              // returns nil while no member runs
	listeners map[memberName]net.Listener // used only by listenForMembers and close
	tasks     sync.WaitGroup
}

var _ etcd.Transport = (*tunnels)(nil)

func newTunnels(socketDir string, m *mesh, local func() *member) *tunnels {
	return &tunnels{socketDir: socketDir, mesh: m, local: local, listeners: make(map[memberName]net.Listener)}
}

// Servers implements etcd.Transport.
func (t *tunnels) Servers() (names []string) {
	v := t.mesh.view()
	for _, s := range v.all {
		if v.hasMember(s) && s.Health.Serving && !s.Health.Unaudited && !s.Health.Corrupt {
			names = append(names, string(s.Seat.Member))
		}
	}
	return names
}

// Explain implements etcd.Transport.
func (t *tunnels) Explain() string { return t.mesh.view().explain() }

// Dial implements etcd.Transport.
func (t *tunnels) Dial(ctx context.Context, server string) (net.Conn, error) {
	if memberName(server) == t.mesh.status().Seat.Member {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(t.socketDir, ClientSocket))
	}
	return t.open(memberName(server), toClientSocket)
}

func (t *tunnels) open(name memberName, socket byte) (net.Conn, error) {
	host, _ := t.mesh.view().host(name)
	stream, err := t.mesh.open(host.Process)
	if err != nil {
		return nil, err
	}
	if _, err := stream.Write([]byte{socket}); err != nil {
		return nil, errors.Join(err, stream.Close())
	}
	return stream, nil
}

// listenForMembers opens the sockets at which the local member expects the other members.
func (t *tunnels) listenForMembers(v view) error {
	for _, s := range v.all[1:] {
		name := s.Seat.Member
		if !v.hasMember(s) || t.listeners[name] != nil {
			continue
		}
		listener, err := net.Listen("unix", filepath.Join(t.socketDir, filepath.Base(name.socket())))
		if err != nil {
			return err
		}
		t.listeners[name] = listener
		t.tasks.Go(func() { acceptAll(listener, func(nc net.Conn) { t.forward(nc, name) }) })
	}
	return nil
}

// forward carries a connection of the local member to another member.
func (t *tunnels) forward(nc net.Conn, to memberName) {
	m := t.local()
	if m == nil {
		return
	}
	if stream, err := t.open(to, toPeerSocket); err == nil { // otherwise etcd dials again
		Join(fenced{nc, m.prober}, stream)
	}
}

// serve carries a stream of another plugin to the local member.
func (t *tunnels) serve(process string, stream net.Conn) {
	defer func() { _ = stream.Close() }()
	var first [1]byte
	_, err := io.ReadFull(stream, first[:])
	m := t.local()
	// Two members that join together ask each other for their versions. Each would wait if the other accepted too early.
	if err != nil || m == nil || !m.started.Load() {
		return
	}
	socket := ClientSocket
	if first[0] == toPeerSocket {
		socket = PeerSocket
		v := t.mesh.view()
		dialer, _ := v.process(process)
		if host, _ := v.host(dialer.Seat.Member); host.Process != process {
			return
		}
	}
	if nc, err := net.DialTimeout("unix", filepath.Join(t.socketDir, socket), handshakeTimeout); err == nil {
		Join(fenced{nc, m.prober}, stream)
	}
}

func (t *tunnels) close() {
	for _, listener := range t.listeners {
		_ = listener.Close() // it may be closed already
	}
	t.tasks.Wait()
}

// fenced is a connection to the local member that delivers nothing once the member is fenced.
type fenced struct {
	net.Conn
	prober *prober
}

func (f fenced) Read(p []byte) (int, error) {
	n, err := f.Conn.Read(p)
	if n > 0 && !f.prober.maySend() {
		return 0, errPaused
	}
	return n, err
}

// Join copies data between two connections until one of them ends, and closes both.
func Join(a, b net.Conn) {
	copyAll := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // both sides notice the closed connection
		_ = to.Close()
	}
	var back sync.WaitGroup
	back.Go(func() { copyAll(a, b) })
	copyAll(b, a)
	back.Wait()
}
