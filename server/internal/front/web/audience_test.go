package web

import (
	"net/http"
	"testing"
)

func TestLoopbackHostAdmitsPublishedPortsButNoOtherNames(t *testing.T) {
	for host, want := range map[string]bool{"localhost:8766": true, "127.0.0.1:18766": true, "page.example:8766": false} {
		r := &http.Request{Host: host, RemoteAddr: "192.0.2.1:4000"}
		if got := LoopbackHost.includes(r); got != want || ThisMachine.includes(r) {
			t.Errorf("%s: admitted: %t; by default: %t", host, got, ThisMachine.includes(r))
		}
	}
}
