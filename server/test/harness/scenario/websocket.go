package scenario

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/coder/websocket"
)

// UpgradeToWebSocket makes the handshake on a connection. The error of a refusal has its status and text.
func UpgradeToWebSocket(socket net.Conn, url string, header http.Header) (net.Conn, error) {
	dial := func(context.Context, string, string) (net.Conn, error) { return socket, nil }
	options := &websocket.DialOptions{HTTPHeader: header, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial}}}
	frames, answer, err := websocket.Dial(context.Background(), url, options)
	if err != nil && answer != nil {
		text, _ := io.ReadAll(answer.Body) // the library has buffered it
		return nil, fmt.Errorf("%s: %s", answer.Status, text)
	}
	if err != nil {
		return nil, err
	}
	return webSocket{socket, frames, websocket.NetConn(context.Background(), frames, websocket.MessageBinary)}, nil
}

// webSocket has the deadlines of its socket, and ends without a wait.
type webSocket struct {
	net.Conn
	frames *websocket.Conn
	stream io.ReadWriter
}

func (w webSocket) Read(p []byte) (int, error)  { return w.stream.Read(p) }
func (w webSocket) Write(p []byte) (int, error) { return w.stream.Write(p) }
func (w webSocket) Close() error                { return w.frames.CloseNow() }
