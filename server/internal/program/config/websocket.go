package config

import (
	"fmt"
	"net/url"
	"strings"
)

// WebSocket configures the port that carries the text protocol for browsers.
type WebSocket struct {
	Listen    string   // empty: it is not offered
	Advertise string   // empty: it is derived from the port
	Origins   []string // as browsers send them, or "*"
}

const webSocketListenKey = "websocket.listen"

func webSocketKeys() []key {
	return []key{
		{webSocketListenKey, "", "websocket",
			"Address for the text protocol over WebSocket, such as 127.0.0.1:8767. If empty, the WebSocket port is disabled. See docs/guides/websocket.md.",
			parsed("HOST:PORT or empty", func(c *Config, address string) error {
				if address == "" || address == "-" {
					return nil
				}
				c.WebSocket.Listen = address
				return checkListen(address)
			})},
		{"websocket.advertise", "", "", "Address that this broker advertises to WebSocket clients for reconnecting. " +
			"If empty, the broker advertises websocket.listen, with the host from advertise if it listens on all interfaces.",
			parsed("HOST:PORT or empty", func(c *Config, address string) error {
				c.WebSocket.Advertise = address
				return checkAdvertise(address)
			})},
		{"websocket.origins", []string{}, "", "Origins of the web pages that may connect, such as https://shop.example.com. \"*\" allows every page.",
			kind{"a list of SCHEME://HOST[:PORT]", setOrigins}},
	}
}

func setOrigins(c *Config, value any) error {
	all, err := list(value, "origins", `["https://shop.example.com"]`)
	if err != nil {
		return err
	}
	for _, text := range all {
		origin, err := parseOrigin(text)
		if err != nil {
			return err
		}
		c.WebSocket.Origins = append(c.WebSocket.Origins, origin)
	}
	return nil
}

// parseOrigin returns an origin as a browser sends it: in lower case, and without the scheme's default port.
func parseOrigin(text string) (string, error) {
	origin := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(text)), "/")
	if origin == "*" {
		return origin, nil
	}
	u, err := url.Parse(origin)
	isNeverSent := func(r rune) bool { return r == '*' || r > '~' }
	if err != nil || u.Hostname() == "" || origin != u.Scheme+"://"+u.Host || strings.ContainsFunc(origin, isNeverSent) {
		return "", fmt.Errorf("%q is not an origin; write SCHEME://HOST[:PORT] in ASCII, without a path or a wildcard, such as https://shop.example.com", text)
	}
	defaultPorts := map[string]string{"http": ":80", "https": ":443"}
	return strings.TrimSuffix(origin, defaultPorts[u.Scheme]), nil
}

func (l *loader) warnOfWebSocket(w WebSocket) {
	if w.Listen == "" && (w.Advertise != "" || len(w.Origins) > 0) {
		l.warnings = append(l.warnings, "websocket.advertise and websocket.origins have no effect without websocket.listen")
	}
}
