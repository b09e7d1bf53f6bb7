package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// WebSocket is a connection whose bytes travel in the messages of a WebSocket. Their boundaries mean nothing.
//
// The library's own adapter ends the connection at a read deadline. Readers here use deadlines to wake up, so the input
// passes through a pipe.
type WebSocket struct {
	socket   *Conn
	frames   *websocket.Conn
	input    net.Conn // the reading end of the pipe
	receiver sync.WaitGroup
}

// farewellTime is how long a client may take to confirm the end of a WebSocket.
const farewellTime = 2 * time.Second

var receiveBuffers = sync.Pool{New: func() any { return new([16 << 10]byte) }}

// Upgrade answers a request that has arrived on c, also after an error. The caller has checked its origin.
func (c *Conn) Upgrade(w http.ResponseWriter, r *http.Request) (*WebSocket, error) {
	frames, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true})
	if err != nil {
		return nil, err
	}
	frames.SetReadLimit(-1) // a message is never held as a whole
	c.isFramed.Store(true)
	input, output := net.Pipe()
	ws := &WebSocket{socket: c, frames: frames, input: input}
	ws.receiver.Go(func() { ws.receive(output) })
	return ws, nil
}

// receive copies the messages until either side ends. An idle connection holds no buffer.
func (ws *WebSocket) receive(output net.Conn) {
	defer output.Close()
	for {
		_, message, err := ws.frames.Reader(context.Background())
		if err != nil {
			return
		}
		buffer := receiveBuffers.Get().(*[16 << 10]byte)
		_, err = io.CopyBuffer(output, message, buffer[:])
		receiveBuffers.Put(buffer)
		if err != nil {
			return
		}
	}
}

// Read implements net.Conn.
func (ws *WebSocket) Read(p []byte) (int, error) { return ws.input.Read(p) }

// Write sends one binary message. The socket applies the deadline.
func (ws *WebSocket) Write(p []byte) (int, error) {
	if err := ws.frames.Write(context.Background(), websocket.MessageBinary, p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// CloseWrite announces the end, and discards the input until the client confirms it.
func (ws *WebSocket) CloseWrite() error {
	_ = ws.input.Close()
	_ = ws.socket.SetDeadline(time.Now().Add(farewellTime))
	return ws.frames.Close(websocket.StatusNormalClosure, "")
}

// Close implements net.Conn. It does not wait for the client.
func (ws *WebSocket) Close() error {
	err := ws.socket.Close()
	_ = ws.input.Close()
	_ = ws.frames.CloseNow() // reports the closed socket
	ws.receiver.Wait()
	return err
}

// ConnectionState returns the zero value without TLS.
func (ws *WebSocket) ConnectionState() tls.ConnectionState { return ws.socket.ConnectionState() }

// IsTLS reports whether the client has used wss.
func (ws *WebSocket) IsTLS() bool { return ws.socket.IsTLS() }

// LocalAddr implements net.Conn.
func (ws *WebSocket) LocalAddr() net.Addr { return ws.socket.LocalAddr() }

// RemoteAddr implements net.Conn.
func (ws *WebSocket) RemoteAddr() net.Addr { return ws.socket.RemoteAddr() }

// SetDeadline implements net.Conn.
func (ws *WebSocket) SetDeadline(t time.Time) error {
	return errors.Join(ws.SetReadDeadline(t), ws.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (ws *WebSocket) SetReadDeadline(t time.Time) error { return ws.input.SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn. Each progress gets the time from now to t again.
func (ws *WebSocket) SetWriteDeadline(t time.Time) error { return ws.socket.SetWriteDeadline(t) }
