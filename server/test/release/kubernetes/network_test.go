package kubernetes

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

const (
	nodeAddress = "10.77.0.1"
	resolvConf  = "nameserver " + nodeAddress + "\n"
	// nameDelay is how long the name of a new pod is unknown, or has the address of its predecessor.
	nameDelay = 8 * time.Second
)

// network is a bridge with a name server, which the test's own clients use too. Only one exists at a time.
type network struct {
	t    *testing.T
	last netip.Addr // of the newest pod

	names   sync.Map // netip.Addr by host
	queried sync.Map // has each host that a client has looked up
}

func newNetwork(t *testing.T) *network {
	testenv.Root(t)
	n := &network{t: t, last: netip.MustParseAddr(nodeAddress)}
	// Without a fixed address, a bridge uses that of one of its ports.
	shell(t, `ip link add pods address 02:00:00:00:00:01 up type bridge; ip address add %s/24 dev pods
		mkdir -p /run/netns; mount -t tmpfs none /run/netns`, nodeAddress)
	server, err := net.ListenPacket("udp", nodeAddress+":53")
	must(t, err)
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", server.LocalAddr().String())
	}
	var serving sync.WaitGroup
	serving.Go(func() { n.serveNames(server) })
	t.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
		shell(t, "ip link delete pods")
	})
	return n
}

// attach creates a network namespace with a new address, which is also its name.
func (n *network) attach(host string) netip.Addr {
	n.last = n.last.Next()
	address := n.last
	shell(n.t, `ip netns add %[1]s; ip link add up master pods type veth peer name eth0 netns %[1]s
		ip -n %[1]s address add %[1]s/24 dev eth0; ip -n %[1]s link set eth0 up; ip -n %[1]s link set lo up`, address)
	time.AfterFunc(nameDelay, func() { n.names.Store(host+".", address) })
	return address
}

// detach makes an address silent: connections to it are not even refused.
func (n *network) detach(address netip.Addr) { shell(n.t, "ip -n %s link delete eth0", address) }

func (n *network) serveNames(server net.PacketConn) {
	packet := make([]byte, 1500)
	for {
		size, client, err := server.ReadFrom(packet)
		if err != nil {
			return
		}
		var query dnsmessage.Message
		if query.Unpack(packet[:size]) != nil || len(query.Questions) != 1 {
			continue
		}
		if answer, err := n.answer(query).Pack(); err == nil {
			_, _ = server.WriteTo(answer, client)
		}
	}
}

func (n *network) answer(query dnsmessage.Message) *dnsmessage.Message {
	answer := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, RecursionAvailable: true},
		Questions: query.Questions,
	}
	question := query.Questions[0]
	n.queried.Store(question.Name.String(), true)
	address, known := n.names.Load(question.Name.String())
	switch {
	case !known:
		answer.RCode = dnsmessage.RCodeNameError
	case question.Type == dnsmessage.TypeA:
		answer.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: question.Name, Class: question.Class},
			Body:   &dnsmessage.AResource{A: address.(netip.Addr).As4()},
		}}
	}
	return answer
}
