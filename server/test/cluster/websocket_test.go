package cluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// webSocketPort is a harness.Endpoint.
type webSocketPort struct {
	t      *testing.T
	broker *testcluster.Broker
	host   string
	header http.Header
}

func (p webSocketPort) Connect() (net.Conn, error) {
	socket, err := p.broker.DialContext(p.t.Context(), "tcp", p.broker.WebSocket)
	if err != nil {
		return nil, err
	}
	return scenario.UpgradeToWebSocket(socket, "ws://"+p.host, p.header)
}

func (p webSocketPort) Line() *harness.Line { return harness.Dial(p.t, p) }

func TestWebSocketGetsItsGreetingWithoutAPause(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, WebSocket: true})
		conn, err := webSocketPort{t: t, broker: c.Brokers[0], host: "localhost"}.Connect()
		scenario.Must(t, err)
		defer conn.Close()
		begin := time.Now()
		_, err = conn.Read(make([]byte, 4<<10))
		if took := time.Since(begin); err != nil || took >= time.Millisecond {
			t.Errorf("the greeting took %v of fake time; %v", took, err)
		}
	})
}

func TestWebSocketChecksOriginAndHost(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const config = "websocket: {origins: [https://Shop.example/]}\n"
		c := sim.Start(t, testcluster.Options{Alone: true, WebSocket: true, Config: config})
		expect := func(host, origin, want string) {
			t.Helper()
			conn, err := webSocketPort{t, c.Brokers[0], host, http.Header{"Origin": {origin}}}.Connect()
			if err == nil {
				_ = conn.Close()
			}
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("host %s, origin %q: got %v, want %s", host, origin, err, want)
			}
		}
		const admitted, foreign = "<nil>", "websocket.origins"
		expect("localhost", "", admitted)
		expect("localhost", "https://shop.example", admitted)
		expect("localhost", "http://localhost", admitted)
		for _, origin := range []string{"http://shop.example", "https://shop.example:8443", "https://shop.example.org", "http://localhost:3000", "null"} {
			expect("localhost", origin, foreign)
		}
		expect("localhost", "null", "serve the page")
		expect("localhost", "file://", "serve the page")
		expect("rebound.example", "http://rebound.example", "has no users")

		scenario.Ask(t, c.Brokers[0], "USER ADD root admin=true password=secret", "DATA")
		expect("broker.example", "http://broker.example", admitted)
		expect("broker.example", "http://other.example", foreign)
		port := webSocketPort{t: t, broker: c.Brokers[0], host: "broker.example"}
		scenario.Ask(t, port, "SEND a x", "-ERR NOT_AUTHENTICATED")
		scenario.Ask(t, port, "AUTH root secret", "+OK root")
		scenario.Expect(t, port.Line(), "-ERR NOT_AUTHENTICATED 'the client did not authenticate…")

		sim.Reload(c, config+"auth: {anonymous_user: root}")
		expect("rebound.example", "http://rebound.example", foreign)
	})
}

func TestWebSocketCarriesTheTextProtocol(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{WebSocket: true})
		c.CreateTopic("orders", "partitions=1")
		b := c.Brokers[0]
		port := webSocketPort{t: t, broker: b, host: "localhost"}
		if got := fmt.Sprint(scenario.DialNATS(t, port).DiscoveredServers()); strings.Count(got, ":8767") != 3 {
			t.Errorf("a client is sent to %s", got)
		}
		scenario.Ask(t, port, "PEER {}", "-ERR")

		l := port.Line()
		for _, letter := range "SEND orders tea\r\n" {
			l.Send(string(letter))
		}
		scenario.Expect(t, l, "+OK orders/0@0 disk")
		large := strings.Repeat("x", 900<<10)
		scenario.Request(t, l, fmt.Sprintf("PUB orders %d\r\n%s", len(large), large), "+OK orders/0@1 disk")
		scenario.JoinAlone(t, port.Line(), "billing", "orders")
		if got := scenario.Read(t, port, "orders/0", 2); got[1] != large {
			t.Error("the large record has changed")
		}
		if got := scenario.Query(b, "CLUSTER CLIENTS"); !strings.Contains(got, `"protocol":"websocket"`) {
			t.Errorf("the connections are %s", got)
		}
		b.Stop()
		scenario.Expect(t, l, "-ERR …SHUTTING_DOWN…")
	})
}

func TestWebSocketKeepsASlowReaderAndCutsAStalledOne(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, WebSocket: true, Config: "limits: {write_deadline: 1s}"}).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE orders", "+OK orders")
		scenario.FillTo(t, b, "orders/0", 16<<20)
		l := webSocketPort{t: t, broker: b, host: "localhost"}.Line()
		l.Send("SUB orders@earliest 1\r\n")
		isConnected := func() bool { return strings.Contains(scenario.Query(b, "CLUSTER CLIENTS"), "websocket") }
		for range 20 {
			<-time.After(500 * time.Millisecond)
			_, err := io.CopyN(io.Discard, l.Conn(), 32<<10)
			scenario.Must(t, err)
		}
		if !isConnected() {
			t.Fatal("the slow reader was cut off")
		}
		harness.Eventually(t, "the stalled reader is cut off", func() bool { return !isConnected() })
	})
}

// dialFrames returns a WebSocket whose control frames the test can use.
func dialFrames(t *testing.T, b *testcluster.Broker, o websocket.DialOptions) *websocket.Conn {
	o.HTTPClient = &http.Client{Transport: &http.Transport{DialContext: b.DialContext}}
	o.Host = "localhost"
	frames, _, err := websocket.Dial(t.Context(), "ws://"+b.WebSocket, &o)
	scenario.Must(t, err)
	t.Cleanup(func() { _ = frames.CloseNow() })
	return frames
}

func TestWebSocketAnswersThePingOfASlowReader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, WebSocket: true, Config: "limits: {write_deadline: 1m}"}).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE orders", "+OK orders")
		scenario.FillTo(t, b, "orders/0", 16<<20)
		frames := dialFrames(t, b, websocket.DialOptions{})
		stream := websocket.NetConn(t.Context(), frames, websocket.MessageBinary)
		_, err := io.WriteString(stream, "SUB orders@earliest 1\r\n")
		scenario.Must(t, err)
		var reader sync.WaitGroup
		defer reader.Wait()
		reader.Go(func() {
			<-time.After(20 * time.Second)
			if _, err := io.CopyN(io.Discard, stream, 15<<20); err != nil {
				t.Error(err)
			}
		})
		<-time.After(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		scenario.Must(t, frames.Ping(ctx))
	})
}

func TestIdleWebSocketGetsPings(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, WebSocket: true}).Brokers[0]
		pings := 0
		frames := dialFrames(t, b, websocket.DialOptions{OnPingReceived: func(context.Context, []byte) bool {
			pings++
			return true
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
		defer cancel()
		_, err := io.Copy(io.Discard, websocket.NetConn(ctx, frames, websocket.MessageBinary))
		if pings != 3 {
			t.Errorf("%d pings until %v", pings, err)
		}
	})
}
