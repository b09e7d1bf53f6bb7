// Package loopback opens the listeners of package tlfake.
package loopback

import "net"

// Listen listens on a free port of the loopback address. The client's own tests replace it with a network in memory,
// because a real socket stops their fake clock.
var Listen = func() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }
