package link

import (
	"net"
	"testing"
)

func TestLinkIsIdleWhileItWaitsOnlyForPongs(t *testing.T) {
	for _, other := range []bool{false, true} {
		conn, _ := net.Pipe()
		l := &Link{opt: &Options{ControlLine: 100, InFlightBytes: 100}, dying: make(chan struct{}), conn: conn}
		l.out.room = make(chan struct{})
		if !l.ping() || other && l.Send("TOPIC LIST", Request{Done: func(Answer) {}}) != nil {
			t.Fatal("a request was not sent")
		}
		if l.endIdle(); l.HasEnded() == other {
			t.Errorf("another request waits: %v; the link has ended: %v", other, l.HasEnded())
		}
	}
}
