package testcluster

import (
	"bufio"
	"net"
	"testing"
)

func TestCutAffectsOnlyOneDirectionOfOneBroker(t *testing.T) {
	n := newNetwork(t)
	wrap := func(nc net.Conn) *Conn { return &Conn{nc: nc, in: bufio.NewReader(nc)} }
	accepted := make(chan *Conn, 1)
	address := n.proxy(t, Clients, 1, func() (net.Conn, error) {
		near, far := net.Pipe()
		accepted <- wrap(far)
		return near, nil
	})
	pass := func(from, to *Conn, line string) {
		t.Helper()
		from.Send(line)
		if got, err := to.ReadLine(); got != line {
			t.Fatalf("sent %q, received %q, %v", line, got, err)
		}
	}
	connect := func(hello string) (dialer, target *Conn) {
		nc, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		dialer, target = wrap(nc), <-accepted
		t.Cleanup(dialer.Close)
		pass(dialer, target, hello)
		return dialer, target
	}
	second, toSecond := connect(`PEER {"broker":2}`)
	third, toThird := connect(`PEER {"broker":3}`)
	n.CutAnswersAfter(2, 1, "change")
	pass(second, toSecond, "a change")
	toSecond.Send("lost")
	pass(second, toSecond, "more")
	n.DropCut()
	pass(toThird, third, "not affected")
	if got, err := second.ReadLine(); err == nil {
		t.Errorf("received %q through a cut", got)
	}
	n.Cut(1, 3)
	toThird.Send("late")
	n.Heal()
	if got, err := third.ReadLine(); got != "late" {
		t.Errorf("received %q, %v", got, err)
	}
}
