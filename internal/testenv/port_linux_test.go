package testenv

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestReservedAddressRefusesBetweenListeners(t *testing.T) {
	address := ReserveAddress(t)
	for range 2 {
		if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("without a listener: %v", err)
		}
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Without the reservation, 500 listeners would get about 15 of the 500 ports.
func TestReservedAddressIsNotAssignedAgain(t *testing.T) {
	reserved := map[string]bool{}
	for range 500 {
		reserved[ReserveAddress(t)] = true
	}
	for range 500 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Close(); err != nil || reserved[l.Addr().String()] {
			t.Fatalf("%s was assigned again (%v)", l.Addr(), err)
		}
	}
}
