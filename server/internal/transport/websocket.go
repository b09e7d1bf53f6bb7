package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
)

// WebSocket is a connection whose bytes travel in the messages of a WebSocket. Their boundaries mean nothing.
//
// The library's own adapter ends the connection at a read deadline. Readers here use deadlines to wake up, so the input
// passes through a pipe.
type WebSocket struct {
	socket *Conn
	frames *websocket.Conn
	input  net.Conn // the reading end of the pipe
	tasks  sync.WaitGroup

	writing iolock.Mutex // held during the write of a frame
	pings   chan []byte  // the unanswered ones
}

// farewellTime is how long a client may take to confirm the end of a WebSocket.
const farewellTime = 2 * time.Second

// keepAlivePause is below the 60 s after which common proxies close a silent connection.
const keepAlivePause = 30 * time.Second

// pingsMax limits the unanswered pings. Beyond it the oldest gets no pong, as RFC 6455 allows.
const pingsMax = 16

// The first bytes of control frames.
const (
	pingFrame = 0x89
	pongFrame = 0x8a
)

var receiveBuffers = sync.Pool{New: func() any { return new([16 << 10]byte) }}

// Upgrade answers a request that has arrived on c, also after an error. The caller has checked its origin.
func (c *Conn) Upgrade(w http.ResponseWriter, r *http.Request) (*WebSocket, error) {
	ws := &WebSocket{socket: c, pings: make(chan []byte, pingsMax)}
	frames, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true, OnPingReceived: ws.queuePing})
	if err != nil {
		return nil, err
	}
	frames.SetReadLimit(-1) // a message is never held as a whole
	c.isFramed.Store(true)
	input, output := net.Pipe()
	ws.frames = frames
	ws.input = input
	ended := make(chan struct{})
	ws.tasks.Go(func() {
		defer close(ended)
		ws.receive(output)
	})
	ws.tasks.Go(func() { ws.sendControlFrames(ended) })
	return ws, nil
}

// queuePing replaces the library's pong, which ends the connection if it waits for a slow reader for 5 s.
func (ws *WebSocket) queuePing(_ context.Context, payload []byte) (libraryAnswers bool) {
	if len(ws.pings) == pingsMax {
		select {
		case <-ws.pings:
		default:
		}
	}
	ws.pings <- bytes.Clone(payload) // the library makes no concurrent calls
	return false
}

// sendControlFrames answers pings and keeps the connection alive, until the input has ended.
func (ws *WebSocket) sendControlFrames(ended <-chan struct{}) {
	keepAlive := time.NewTicker(keepAlivePause)
	defer keepAlive.Stop()
	for {
		var frame []byte
		select {
		case payload := <-ws.pings:
			frame = append([]byte{pongFrame, byte(len(payload))}, payload...)
		case <-keepAlive.C:
			frame = []byte{pingFrame, 0}
		case <-ended:
			return
		}
		ws.writing.Lock()
		_, err := ws.socket.Write(frame)
		ws.writing.Unlock()
		if err != nil {
			_ = ws.socket.Close() // the frame may be incomplete
			return
		}
	}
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
	ws.writing.Lock()
	defer ws.writing.Unlock()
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
	ws.tasks.Wait()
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
