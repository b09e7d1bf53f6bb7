package config

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
)

// Kafka holds the options of Kafka's protocol. The two lists are paired by position.
type Kafka struct {
	Listen    []string // empty: it is not offered
	Advertise []string // empty, or as long as Listen; an empty entry is derived from its port

	FollowerFetch bool
}

const (
	kafkaListenKey    = "kafka.listen"
	kafkaAdvertiseKey = "kafka.advertise"
	// kafkaPortsMax keeps the registration of a broker in the metadata store small.
	kafkaPortsMax = 8
)

func kafkaKeys() []key {
	return []key{
		{kafkaListenKey, "", "kafka", "Listen addresses for Kafka clients, such as 127.0.0.1:9092, one for each network. If empty, the Kafka port is " +
			"disabled. In a cluster, every broker needs the same number of addresses, in the same order.",
			kafkaAddresses(func(c *Config) *[]string { return &c.Kafka.Listen }, checkListen)},
		{kafkaAdvertiseKey, "", "", "Addresses that this broker advertises to Kafka clients, one for each address in kafka.listen. " +
			"If empty, the broker advertises kafka.listen, with the host from advertise if it listens on all interfaces.",
			kafkaAddresses(func(c *Config) *[]string { return &c.Kafka.Advertise }, checkAdvertise)},
		{"kafka.follower_fetch", false, "", "Lets Kafka consumers that set client.rack read from an in-sync follower in that rack. " +
			"It needs rack, and the same value on every broker.",
			boolean(func(c *Config) *bool { return &c.Kafka.FollowerFetch })},
	}
}

// isKafkaList reports whether a key takes a list as well as one text.
func isKafkaList(name string) bool { return name == kafkaListenKey || name == kafkaAdvertiseKey }

var listenerName = regexp.MustCompile(`[^,]*://`)

func kafkaAddresses(at func(*Config) *[]string, check func(address string) error) kind {
	return kind{fmt.Sprintf("HOST:PORT, a list of up to %d, or empty", kafkaPortsMax), func(c *Config, value any) error {
		all, err := list(value, "HOST:PORT", `["kafka:9092", "localhost:29092"]`)
		joined := strings.Join(all, ",")
		switch {
		case err != nil:
			return err
		case joined == "" || joined == "-":
			return nil
		case listenerName.MatchString(joined):
			return fmt.Errorf("%q has the name of a listener; write only HOST:PORT, such as %s", joined, listenerName.ReplaceAllString(joined, ""))
		case len(all) > kafkaPortsMax:
			return fmt.Errorf("has %d addresses; write at most %d", len(all), kafkaPortsMax)
		}
		for _, address := range all {
			if err := check(address); err != nil {
				return err
			}
		}
		*at(c) = all
		return nil
	}}
}

func checkListen(address string) error {
	if err := splitAddress(address, 0); err != nil {
		return err
	}
	return listenable(address)
}

func checkAdvertise(address string) error {
	if address == "" {
		return nil
	}
	host, _, _ := net.SplitHostPort(address)
	if host == "" || strings.Contains(host, ",") || net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("%q names no host that a client could reach; write HOST:PORT", address)
	}
	return splitAddress(address, 1)
}

// checkKafkaPairs refuses lists that cannot be paired.
func (l *loader) checkKafkaPairs(k Kafka) {
	switch {
	case !l.sound(kafkaListenKey) || len(k.Advertise) == 0:
	case len(k.Listen) == 0:
		l.warnings = append(l.warnings, kafkaAdvertiseKey+l.from(kafkaAdvertiseKey)+" has no effect without kafka.listen")
	case len(k.Listen) != len(k.Advertise):
		l.fault("kafka.listen%s and kafka.advertise%s have %d and %d addresses; give each advertised address a port of its own, in the same order",
			l.from(kafkaListenKey), l.from(kafkaAdvertiseKey), len(k.Listen), len(k.Advertise))
	default:
		l.checkKafkaDistinct(k.Advertise)
	}
}

// checkKafkaDistinct refuses an address that is advertised for two ports, because it can lead to only one.
func (l *loader) checkKafkaDistinct(advertised []string) {
	for i, address := range advertised {
		isSame := func(other string) bool { return strings.EqualFold(other, address) }
		if address != "" && slices.ContainsFunc(advertised[:i], isSame) {
			l.faultOf(kafkaAdvertiseKey, "has %s twice; give each port of kafka.listen the address that leads to it", address)
			return
		}
	}
}
