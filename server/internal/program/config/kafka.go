package config

import (
	"fmt"
	"net"
	"strings"
)

// Kafka holds the addresses for Kafka's protocol.
type Kafka struct {
	Listen    string // empty: it is not offered
	Advertise string // empty: see the key
}

func kafkaKeys() []key {
	return []key{
		{"kafka.listen", "", "kafka", "Address for Kafka's clients, such as 127.0.0.1:9092. Empty: there is none. In a cluster, every broker needs one.",
			socket(func(c *Config) *string { return &c.Kafka.Listen }, true)},
		{"kafka.advertise", "", "", "Address to which Kafka's clients are sent for this broker. Empty: the port of kafka.listen, at the host of advertise if it listens on all addresses.",
			parsed("HOST:PORT or empty", readKafkaAdvertise)},
	}
}

func readKafkaAdvertise(c *Config, s string) error {
	if c.Kafka.Advertise = s; s == "" {
		return nil
	}
	if _, rest, found := strings.Cut(s, "://"); found {
		return fmt.Errorf("%q has the name of a listener; write only HOST:PORT, such as %s", s, rest)
	}
	if host, _, _ := net.SplitHostPort(s); host == "" || net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("%q names no host that a client could reach; write HOST:PORT", s)
	}
	return splitAddress(s, 1)
}
