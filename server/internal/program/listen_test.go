//go:build linux || darwin

package program

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

func TestOpenPortsAddsIPv6ToKafkaOnLocalhost(t *testing.T) {
	probe, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip(err)
	}
	_ = probe.Close()
	p := program{cfg: config.Config{Kafka: config.Kafka{Listen: []string{"127.0.0.1:0", "localhost:0"}}}}
	ports, err := p.openPorts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := ports.Close(); err != nil {
		t.Error(err)
	}
	second := ports.KafkaIPv6[1]
	want := strings.Replace(ports.Kafka[1].Addr().String(), "127.0.0.1", "[::1]", 1)
	if len(ports.KafkaIPv6) != 1 || second == nil || second.Addr().String() != want {
		t.Fatalf("got %v, want only %s", ports.KafkaIPv6, want)
	}
	if !errors.Is(second.Close(), net.ErrClosed) {
		t.Error("the second listener has stayed open")
	}
}

func TestListenAloneNoticesAnotherListenerBeforeItBinds(t *testing.T) {
	other, err := listenAlone("127.0.0.1:0", true)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	_, err = listenAlone(other.Addr().String(), true)
	if _, hasBound := errors.AsType[*net.OpError](err); hasBound || !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("got %v", err)
	}
}
